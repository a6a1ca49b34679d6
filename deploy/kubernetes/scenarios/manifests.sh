# The plain manifests run with existing Secrets.
source "$repository/deploy/kubernetes/node/release.sh"

follow $page 'quartet certs'
follow $page 'generic quartet-backup'
# The test has one small node.
kubectl patch statefulset quartet -p '{"spec": {"template": {"spec": {"affinity": null}}}}'
kubectl set resources statefulset/quartet deployment/quartet-gateway --requests cpu=10m
# The StatefulSet deletes pods too. If it comes first, kubectl would wait for the deletion of the pod's successor.
kubectl delete pods --all --now --wait=false
start_load --endpoints https://quartet.quartet.svc:2379 --cacert quartet-certs/ca.crt \
  --cert quartet-certs/user-root.crt --key quartet-certs/user-root.key
settled 3 "from the plain manifests"
eventually kubectl exec quartet-backup-0 -- quartet backup verify --from /data/backups --max-age 10s
stop_load
has_all_writes quartet-{0,1,2}
