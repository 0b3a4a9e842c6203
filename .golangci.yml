# General Go lint rules. The rules specific to this project are in
# internal/architecture_test.go. .ci/run also runs gofmt and go vet.
version: "2"

run:
  build-tags: [deploy]

linters:
  default: none
  enable:
    - bodyclose
    - depguard
    - errcheck
    - errorlint
    - gocritic
    - ineffassign
    - misspell
    - revive
    - staticcheck
    - unused

  settings:
    depguard:
      # Each third-party library may be imported only by the packages that wrap it.
      rules:
        pebble:
          list-mode: lax
          files: ["$all", "!**/internal/store/disk/**"]
          deny:
            - pkg: github.com/cockroachdb/pebble
              desc: the storage library stays in internal/store/disk
        prometheus:
          list-mode: lax
          files: ["$all", "!**/internal/server/admin/**"]
          deny:
            - pkg: github.com/prometheus
              desc: the metrics library stays in internal/server/admin
        command-line:
          list-mode: lax
          files: ["$all", "!**/internal/cli/**"]
          deny:
            - pkg: github.com/spf13
              desc: the command line stays in internal/cli
            - pkg: github.com/pelletier/go-toml
              desc: the configuration file stays in internal/cli
        terminal:
          list-mode: lax
          files: ["$all", "!**/internal/cli/**", "!**/internal/tools/bench/**"]
          deny:
            - pkg: golang.org/x/term
              desc: the terminal stays in internal/cli and internal/tools/bench
        histogram:
          list-mode: lax
          files: ["$all", "!**/internal/tools/bench/**"]
          deny:
            - pkg: github.com/HdrHistogram
              desc: the histogram library stays in internal/tools/bench
        memcached-client:
          list-mode: lax
          files: ["$all", "!**/e2e/**", "!**/bench/internal/system/**"]
          deny:
            - pkg: github.com/bradfitz/gomemcache
              desc: the third-party client is only for e2e and the comparison benchmarks
        dead:
          list-mode: lax
          files: ["$all"]
          deny:
            - pkg: io/ioutil
              desc: use io and os
            - pkg: github.com/pkg/errors
              desc: use errors and fmt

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

    # .ci/run enables lll only for the lines that have changed since the limit was introduced.
    lll:
      line-length: 120
      tab-width: 4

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
      # A long string stays whole, so that a search for a message finds it.
      - linters: [lll]
        source: '"(?:[^"\\]|\\.){80,}"|`[^`]{80,}`'
      # S2 is part of the peer protocol, so its successor cannot replace it without a new message type.
      - linters: [staticcheck]
        text: 'SA1019: .*compress/s2\.'
      - path: _test\.go
        linters: [revive]
        text: "package-comments|exported"

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
