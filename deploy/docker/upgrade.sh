#!/usr/bin/env bash
# Like apply.sh, but only for the running clusters of three or more members. It keeps the balancer, so no request fails.
# The arguments go to Compose, such as --env-file FILE.
exec "$(dirname "$0")/apply.sh" --upgrade "$@"
