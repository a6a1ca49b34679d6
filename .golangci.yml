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
      # The step staticcheck reports deprecated names in all code, and respects the directives that give a reason.
      - linters: [staticcheck]
        text: SA1019
formatters:
  enable:
    - gofmt
