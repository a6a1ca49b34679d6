# A release is restored from its backup's volume, which no two pods may mount. It runs as a user that OpenShift might assign.
source "$repository/deploy/kubernetes/node/release.sh"

# refuses PODS COMMAND... requires the chart's error for a claim that cannot be shared.
refuses() {
  local output
  ! output=$("${@:2}" --dry-run=server 2>&1) && [[ $output == *"$1 pods would mount"* ]] ||
    { echo "${*:2}: want a refusal of $1 pods, got ${output:0:500}" >&2; return 1; }
}
from_backup=restore.existingClaim=data-quartet-backup-0

refuses 4 helm install quartet $chart --set backup.enabled=true,$from_backup # the backup would create the claim

# On one node, any number of pods can mount a ReadWriteOnce claim. This mode makes the second pod wait, as another node would.
create_backup_claim ReadWriteOncePod

# A release that already mounts a ReadWriteOnce claim can be upgraded, but cannot grow.
grep '^podSecurityContext: ' $page >openshift.yaml
helm install old $chart --values openshift.yaml --set restore.existingClaim=late >/dev/null
kubectl create -f - <<<'---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: late},
  spec: {accessModes: [ReadWriteOnce], storageClassName: none, resources: {requests: {storage: 1Gi}}}}'
helm upgrade old $chart --reuse-values >/dev/null
prints "" kubectl get statefulset old-quartet -o 'jsonpath={..runAsUser}{..runAsGroup}{..fsGroup}' # the IDs stay unset
refuses 5 helm upgrade old $chart --reuse-values --set members=5
refuses 3 helm install new $chart --set restore.existingClaim=late
helm uninstall old

# Members mount the claim read-write, so a claim that all nodes can only read is refused too.
kubectl create -f - <<<'---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: read-only},
  spec: {accessModes: [ReadOnlyMany], storageClassName: none, resources: {requests: {storage: 1Gi}}}}'
refuses 3 helm install new $chart --set restore.existingClaim=read-only

age-keygen -o identity
age-keygen -o wrong
cat >my-values.yaml <<END
selectByRelease: false
tls: {mode: generated, clientCertAuth: false}
gateways: {enabled: true, replicas: 1, resources: {requests: {cpu: 100m}}}
backup: {enabled: true, encryptTo: [$(age-keygen -y identity)]}
podSecurityContext: {runAsUser: 1000650000, runAsGroup: 0, fsGroup: 1000650000}
END
helm install quartet $chart --wait --timeout 10m --values my-values.yaml >/dev/null
kubectl get secret quartet-client -o json | jq -r '.data["ca.crt"]' | base64 -d >ca.crt
client=(--endpoints https://quartet.quartet.svc:2379 --cacert ca.crt)
start_load "${client[@]}"
settled 3 "with a backup"
stop_load
refuses 4 upgrade --set $from_backup
refuses 2 upgrade --set members=1,$from_backup

# backed_up CHAINS succeeds if there are that many chains, and the newest has the cluster's current revision.
backed_up() {
  local revision
  revision=$(inside etcdctl get key -w json | jq .header.revision)
  kubectl exec quartet-backup-0 -- quartet backup list --from /data/backups -w json |
    jq -e "length == $1 and .[-1].lastRevision >= $revision"
}
eventually backed_up 1

# All members lose their volumes while the backup runs.
kubectl scale statefulset quartet --replicas 0
kubectl wait statefulset quartet --for 'jsonpath={.status.replicas}=0' --timeout 2m
kubectl delete pvc/data-quartet-{0,1,2}
kubectl delete pod -l app.kubernetes.io/component=gateway
kubectl scale statefulset quartet --replicas 3
eventually inside etcdctl put empty cluster
eventually backed_up 2
say "the backup has saved the empty cluster"

follow $page 'quartet-backup --replicas 0'
follow $page 'run_backup()'
CHAIN=1
fails follow $page trial.db # without a key
KEY=/key/identity
kubectl create secret generic quartet-identity --from-file identity=wrong
fails follow $page trial.db
kubectl delete secret quartet-identity
kubectl create secret generic quartet-identity --from-file identity
follow $page trial.db
prints cluster inside etcdctl get empty --print-value-only
say "the trial needs the right key"

CHAIN=9 fails follow $page '--data-dir /data --name' # stops after the deletion
prints "" kubectl get pvc data-quartet-1 --ignore-not-found
follow $page '--data-dir /data --name'
kubectl rollout restart deployment quartet-gateway
follow $page 'rollout status'
eventually prints 3/3 healthy_voters
has_all_writes quartet-{0,1,2}
prints "" inside etcdctl get empty
inside etcdctl get key -w json | jq -e '.header.revision > 1000000000'
eventually etcdctl "${client[@]}" put load/restored 1 # with the CA from before the restore
echo load/restored >>acknowledged
follow $page 'quartet-backup --replicas 1'
eventually backed_up 3
kubectl exec quartet-backup-0 -- quartet backup verify --from /data/backups
say "the older chain is restored, and the backup continues"

# Only the backup's claim remains. The values still name the sources of earlier restores.
# Helm's --wait can return before the pods are gone, because it ignores the objects that it has not observed yet.
helm uninstall quartet
eventually prints "" kubectl get pods -l app.kubernetes.io/component -o name
kubectl delete pvc/data-quartet-{0,1,2}
cat >>my-values.yaml <<END
restore: {from: "s3://old?endpoint=http://127.0.0.1:1&region=test&credentials=none", existingClaim: late, identitySecret: quartet-identity}
END
follow $page 'restore.existingClaim'
eventually prints 3/3 healthy_voters
has_all_writes quartet-{0,1,2}
eventually backed_up 4
say "a new release has restored the backup"
