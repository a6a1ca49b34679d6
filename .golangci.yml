# Few linters, none about taste. Run over every module:
#   golangci-lint run $(go list -f '{{.Dir}}/...' -m)
version: "2"
linters:
  default: none
  enable:
    - errorlint
    - govet
    - ineffassign
    - misspell
    - nolintlint
    - staticcheck
    - unconvert
    - unused
  exclusions:
    rules:
      # The file's directive for staticcheck gives the reason.
      - path: (gatewayd/internal/listener/relay_conn|services/lib/trust/revocations)\.go
        text: SA1019
formatters:
  enable:
    - gofmt
