exec 2> >(tee daemons.log)
{{operations: cat > cluster.yaml}}
ready
eventually quartet health 127.0.0.1:2482
{{monitoring: -HUP}}
reloaded() { test "$(grep -c 'reloaded the log level.*DEBUG' daemons.log)" = 4; }
eventually reloaded
