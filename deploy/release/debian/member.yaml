# Configuration of quartet.service, in the format of etcd's configuration file. The keys are the flags
# in quartet-member(1). To check this file and print every setting, run:
#
#   sudo -u quartet quartet member --config-file /etc/quartet/member.yaml --print-config
#
# These settings start a new cluster of one member that only this machine can reach. To serve the
# data of Debian's etcd-server package instead, see /usr/share/quartet/etcd-override.conf.

name: default
data-dir: /var/lib/quartet/default

listen-client-urls: http://localhost:2379
advertise-client-urls: http://localhost:2379
listen-peer-urls: http://localhost:2380
initial-advertise-peer-urls: http://localhost:2380

# For a cluster of several members, make these changes before the first start: give each member its own
# name, put its address in the URLs above, and list all members here.
#initial-cluster: m1=http://192.0.2.1:2380,m2=http://192.0.2.2:2380,m3=http://192.0.2.3:2380

# Memory for all caches and buffers. The default follows the unit's MemoryMax, if it has one.
#memory-budget: 1GiB

# "systemctl reload quartet" applies a new log level. Other changes need a restart.
log-level: info
