{{README: cmd/quartet up}} & ready
{{README: put /hello world}}
over

{{README: up --split}}
{{README: curl}}
over

cluster="--endpoints=https://127.0.0.1:2379 $(tls quartet-certs)"
{{README: certs --dir}}
