# General Go lint rules. The rules specific to this project are in
# internal/architecture_test.go. .ci/run also runs gofmt, go vet and go fix.
version: "2"

run:
  build-tags: [deploy]

linters:
  default: none
  enable:
    - bodyclose
    - errcheck
    - errorlint
    - gocritic
    - ineffassign
    - misspell
    - revive
    - staticcheck
    - unused

  settings:
    errcheck:
      exclude-functions:
        # A Close error does not matter after reading, or when a resource is abandoned.
        - (net.Conn).Close
        - (*net.TCPConn).Close
        - (net.Listener).Close
        - (io.ReadCloser).Close
        # These never return an error.
        - (hash.Hash).Write
        - (hash.Hash64).Write

    gocritic:
      disabled-checks:
        - ifElseChain   # a chain of two is easier to read than a switch
        - singleCaseSwitch

    revive:
      rules:
        - name: exported
          arguments: [disableStutteringCheck]
        - name: package-comments
        - name: error-strings
        - name: error-naming
        - name: receiver-naming
        - name: unreachable-code
        - name: context-as-argument
        - name: increment-decrement

    staticcheck:
      checks: ["all", "-ST1000"]

  exclusions:
    rules:
      # Allow doc comments of the form "Name: description" as well as "Name is …".
      - linters: [revive]
        text: should be of the form
      # S2 is part of the peer protocol, so its successor cannot replace it without a new message type.
      - linters: [staticcheck]
        text: 'SA1019: .*compress/s2\.'
      - path: _test\.go
        linters: [revive]
        text: "package-comments|exported"

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
