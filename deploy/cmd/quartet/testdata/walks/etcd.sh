etcd --data-dir old & ready
etcdctl put first etcd
{{etcd: --print-config}}
{{etcd: save etcd.db}}
over
{{etcd: restore etcd.db}}
ready
etcdctl put second quartet
{{etcd: save quartet.db}}
over
{{etcd: restore quartet.db}}
ready
holds first etcd
holds second quartet
