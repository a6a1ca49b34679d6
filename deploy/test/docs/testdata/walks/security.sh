{{security: quartet certs}}
cluster="--endpoints=https://127.0.0.1:2379 $(tls certs)" ready
{{security: peer_port}}
{{security: auth enable}}
{{security: role add shop}}

export QUARTET_ENDPOINTS=https://127.0.0.1:2379 QUARTET_CACERT=certs/ca.crt QUARTET_CERT=certs/user-root.crt QUARTET_KEY=certs/user-root.key
quartet status
QUARTET_USER=shop:and-another quartet status 2>&1 | grep 'with --user'

{{security: replace-token-key}}
QUARTET_USER=shop:and-another quartet replace-token-key 2>&1 | grep 'permission denied'
