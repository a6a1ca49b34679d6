exec 2> >(tee daemons.log)
{{configuration: cat >}}
ready
eventually quartet health 127.0.0.1:2482
{{configuration: -HUP}}
reloaded() { test "$(grep -c 'reloaded the log level.*DEBUG' daemons.log)" = 4; }
eventually reloaded
