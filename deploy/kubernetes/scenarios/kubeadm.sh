# A cluster begins on etcd, moves to Quartet, recovers from two mistakes, and goes back to etcd.
start_kubernetes etcd
page=docs/kubeadm.md
kubectl create namespace shop
kubectl -n shop create deployment web --image "$images/pause:test"

replicas=0
# controllers_work requires that the Deployment has its last size, and that it can grow.
controllers_work() {
  eventually prints "$((replicas += 1))" kubectl -n shop get deployment web -o 'jsonpath={.spec.replicas}'
  eventually kubectl -n shop scale deployment web --replicas "$((replicas + 1))"
  eventually prints "$((replicas + 1))" kubectl -n shop get deployment web -o 'jsonpath={.status.readyReplicas}'
  say "the controllers work $1"
}
controllers_work "on etcd"

follow $page 'stop_pods()'
IMAGE=$images/etcd:quartet
follow $page 'stop_pods kube-apiserver etcd'
follow $page 'runAsUser'
controllers_work "after the swap"
eventually grep -q placeholder /var/lib/etcd/member/snap/db
quartet status

follow $page 'backup run'
backup=$!
backed_up() { quartet backup list --from /var/lib/backups -w json | jq -e ".[-1].lastTime > \"$1\""; }
make_mistake() {
  eventually quartet backup verify --from /var/lib/backups
  kubectl -n shop create configmap "$1"
  eventually backed_up "$(date -u -d +2seconds +%FT%T.%NZ)"
  TIME=$(date -u +%FT%T.%NZ)
  kubectl -n shop delete deployments,configmaps --all
  eventually prints "" kubectl -n shop get pods -o name
  eventually backed_up "$(date -u +%FT%T.%NZ)"
}
make_mistake first
follow $page '--prefix'
controllers_work "after the undo"
kubectl -n shop get configmap first

make_mistake second
kill $backup
wait $backup
BUMP=1000000000 NAME=node PEER=https://$address:2380 MEMBERS=node=https://$address:2380
follow $page 'stop_pods kube-apiserver kube-controller-manager'
follow $page '--data-dir /var/lib/etcd --to-time'
controllers_work "after the restore"
kubectl -n shop get configmap first second

follow $page 'snapshot save'
stop_pods etcd
follow $page 'etcdutl'
controllers_work "back on etcd"
eventually prints "$images/etcd:etcd" kubectl -n kube-system get pod etcd-node -o 'jsonpath={.spec.containers[0].image}'
