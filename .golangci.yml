# The house rules that a machine can check. `make lint` runs this with the
# version of golangci-lint pinned in .ci/go.mod.
version: "2"

run:
  timeout: 0 # none: make ci gives the linter the lowest priority, so the other stages decide how long it takes
  tests: true

formatters:
  enable: [gofmt]

linters:
  default: standard # errcheck, govet, ineffassign, staticcheck, unused
  enable:
    - bodyclose
    - copyloopvar
    - depguard
    - errorlint
    - exhaustive
    - forbidigo
    - gocritic
    - gosec
    - lll
    - misspell
    - noctx
    - nolintlint
    - revive
    - sloglint
    - unconvert
    - usestdlibvars
  settings:
    errcheck:
      exclude-functions:
        - (io.Closer).Close
        - (*os.File).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (*net/http.Response.Body).Close
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - golang.org/x/sys/unix.Close
        - (*text/tabwriter.Writer).Flush
    errorlint:
      errorf-multi: true
    exhaustive:
      default-signifies-exhaustive: true
    gocritic:
      disable-all: true
      enabled-checks:
        - evalOrder # return v, f(&v) relies on an order that Go does not promise
        - initClause # one statement does one thing
        - ruleguard
      settings:
        ruleguard:
          failOn: all
          rules: ${base-path}/scripts/internal/lint/rules.go
    gosec:
      excludes:
        - G103 # unsafe: a few places, each with its reason beside it
        - G104 # errcheck looks for errors that are not handled
        - G115 # conversions of integers: the decoders check ranges, and are fuzzed
        - G304 # paths come from the operator's flags and from our own directories
        - G404 # random numbers here spread load and retries; they guard nothing
    lll: # the hard limit; most lines stay within 120 columns
      line-length: 160
      tab-width: 4
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: exported
          arguments: [disableStutteringCheck]
        - name: package-comments
        - name: error-strings
        - name: error-naming
        - name: errorf
        - name: increment-decrement
        - name: range
        - name: receiver-naming
        - name: superfluous-else
        - name: unreachable-code
        - name: context-as-argument
        - name: context-keys-type
        - name: dot-imports
    sloglint:
      static-msg: true
      no-global: default
    staticcheck:
      checks: [all, -ST1000, -ST1016, -QF1001, -QF1008]

    # A directory decides what its packages may import. `$` ends an exact name;
    # without it a whole tree is meant. Tests may reach further.
    depguard:
      rules:
        partition: # the map and placement
          list-mode: lax
          files: ["**/partition/**", "!$test"]
          deny: &project
            - pkg: github.com/holdfast-io/holdfast
              desc: a layer imports only the layers below it
          allow:
            - github.com/holdfast-io/holdfast/partition
        transport: # connections, without knowledge of the cluster
          list-mode: lax
          files: ["**/transport/**", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/transport
        coordinator: # it also serves clusters without data nodes
          list-mode: lax
          files: ["**/coordinator/**", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/coordinator
            - github.com/holdfast-io/holdfast/partition
            - github.com/holdfast-io/holdfast/transport
        access: # RBAC
          list-mode: lax
          files: ["**/coordinator/access/**", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/coordinator/access
            - github.com/holdfast-io/holdfast/coordinator/datadir$
            - github.com/holdfast-io/holdfast/partition/database$
            - github.com/holdfast-io/holdfast/transport
        core: # the coordinators' decisions
          list-mode: lax
          files: ["**/coordinator/core/**", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/coordinator/access$
            - github.com/holdfast-io/holdfast/coordinator/core
            - github.com/holdfast-io/holdfast/partition$
        ops: # what every server offers operators
          list-mode: lax
          files: ["**/coordinator/ops/**", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/coordinator/access
            - github.com/holdfast-io/holdfast/coordinator/core/state$
            - github.com/holdfast-io/holdfast/coordinator/ops
            - github.com/holdfast-io/holdfast/partition
            - github.com/holdfast-io/holdfast/transport
        client: # applications link it, and go mod tidy also fetches what its tests import
          list-mode: lax
          files: ["**/dataplane/client/**", "!**/clustertest/**"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/dataplane/client
            - github.com/holdfast-io/holdfast/partition
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/transport/memnet
            - github.com/holdfast-io/holdfast/transport/problemcode$
            - github.com/holdfast-io/holdfast/transport/resolver$
            - github.com/holdfast-io/holdfast/transport/shellword$
            - github.com/holdfast-io/holdfast/transport/textfile$
            - github.com/holdfast-io/holdfast/transport/wait$
        api: # HTTP and Redis
          list-mode: lax
          files: ["**/dataplane/internal/api/**", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/coordinator/access
            - github.com/holdfast-io/holdfast/coordinator/ops
            - github.com/holdfast-io/holdfast/dataplane/collection$
            - github.com/holdfast-io/holdfast/dataplane/internal/api
            - github.com/holdfast-io/holdfast/dataplane/internal/kv
            - github.com/holdfast-io/holdfast/dataplane/internal/metrics
            - github.com/holdfast-io/holdfast/dataplane/internal/replication
            - github.com/holdfast-io/holdfast/partition
            - github.com/holdfast-io/holdfast/transport
        replication: # the protocol and its I/O
          list-mode: lax
          files: ["**/dataplane/internal/replication/**", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/coordinator/mapclient$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv
            - github.com/holdfast-io/holdfast/dataplane/internal/metrics
            - github.com/holdfast-io/holdfast/dataplane/internal/replication
            - github.com/holdfast-io/holdfast/dataplane/internal/storage
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/partition/database$
            - github.com/holdfast-io/holdfast/transport
        protocol: # the state machines that the simulator runs
          list-mode: lax
          files: ["**/dataplane/internal/replication/{replica,routing,hold,twophase}/**", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/dataplane/internal/kv
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/hold$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/replica$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/routing$
            - github.com/holdfast-io/holdfast/partition$
        storage: # the WAL and the partition files
          list-mode: lax
          files: ["**/dataplane/internal/storage/**", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/coordinator/datadir$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv
            - github.com/holdfast-io/holdfast/dataplane/internal/metrics
            - github.com/holdfast-io/holdfast/dataplane/internal/storage
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/partition/database$
        kv: # the data model
          list-mode: lax
          files: ["**/dataplane/internal/kv/**", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/dataplane/internal/kv
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/partition/database$
            - github.com/holdfast-io/holdfast/transport/wait$

        without-http:
          list-mode: lax
          files: ["**/internal/api/{redis,request}/**", "!$test"]
          deny:
            - { pkg: github.com/holdfast-io/holdfast/dataplane/internal/api/gateway, desc: HTTP and Redis are siblings }
            - { pkg: net/http, desc: HTTP and Redis are siblings }
        bbolt-users:
          list-mode: lax
          files: ["**/dataplane/**", "!**/partitionfile/**", "!$test"]
          deny:
            - { pkg: go.etcd.io/bbolt, desc: only partitionfile knows bbolt }
        ca-users:
          list-mode: lax
          files: ["!**/cmd/**", "!**/scripts/**", "!$test"]
          deny:
            - { pkg: github.com/holdfast-io/holdfast/coordinator/access/ca, desc: a server never has the key of the CA }
        library-users:
          list-mode: lax
          files: ["**/dataplane/**", "**/cmd/**", "!$test"]
          deny:
            - { pkg: github.com/holdfast-io/holdfast/coordinator/cluster, desc: a data node uses coordinator/mapclient }
        tests-only:
          list-mode: lax
          files: ["!**/{coordinatortest,openapitest}/**", "!$test"]
          deny:
            - { pkg: github.com/getkin/kin-openapi, desc: only for tests }
            - { pkg: github.com/johannesboyne/gofakes3, desc: only for tests }
            - { pkg: github.com/holdfast-io/holdfast/coordinator/core/internal/pack/packtest, desc: only for tests }
            - { pkg: github.com/holdfast-io/holdfast/coordinator/ops/metricstest, desc: only for tests }
            - { pkg: github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest, desc: only for tests }
            - { pkg: github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles, desc: only for tests }
            - { pkg: github.com/holdfast-io/holdfast/transport/memnet, desc: only for tests }
        tests-and-scripts-only:
          list-mode: lax
          files: ["!**/scripts/**", "!**/dataplane/simulation/**", "!$test"]
          deny:
            - { pkg: github.com/holdfast-io/holdfast/dataplane/redistest, desc: only for tests and scripts }
            - { pkg: github.com/holdfast-io/holdfast/dataplane/simulation, desc: only for tests and scripts }
        # These packages do no I/O, so the simulator can run them.
        pure:
          files:
            - "**/access/*.go"
            - "**/partition/*.go"
            - "**/dataplane/internal/kv/codec/*.go"
            - "**/dataplane/internal/kv/entry/*.go"
            - "**/dataplane/internal/kv/keyrange/*.go"
            - "**/dataplane/internal/replication/hold/*.go"
            - "**/dataplane/internal/replication/replica/*.go"
            - "**/dataplane/internal/replication/{routing,twophase}/*.go"
            - "**/coordinator/core/state/*.go"
            - "**/coordinator/core/liveness/*.go"
            - "**/coordinator/core/rebalance/*.go"
            - "**/coordinator/core/ownership/*.go"
            - "!$test"
          deny:
            - { pkg: context$, desc: a pure package waits for nothing }
            - { pkg: crypto/rand, desc: a pure package is given its random values }
            - { pkg: log, desc: a pure package leaves logging to its caller }
            - { pkg: math/rand, desc: a pure package is given its random values }
            - { pkg: net$, desc: a pure package does no I/O }
            - { pkg: net/http, desc: a pure package does no I/O }
            - { pkg: os, desc: a pure package does no I/O }
            - { pkg: sync$, desc: one goroutine at a time steps a pure package }
        everywhere:
          list-mode: lax
          files: ["$all"]
          deny:
            - { pkg: "log$", desc: use log/slog }
            - { pkg: "math/rand$", desc: math/rand/v2 }
            - { pkg: gopkg.in/yaml, desc: the binary already links its successor go.yaml.in/yaml/v3 }
            - { pkg: io/ioutil, desc: use io or os }

    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.Sleep$
          msg: wait on a condition, a timer with a context, or use testing/synctest
        - pattern: ^time\.(Now|Since|Until|After|AfterFunc|NewTimer|NewTicker|Tick)$
          msg: a pure package takes the time as an argument
        - pattern: ^fmt\.Print(f|ln)?$
          msg: a library does not write to standard output
        - pattern: ^os\.Exit$
          msg: os.Exit appears once, in cmd/holdfast/main.go
        - pattern: ^prometheus\.(MustRegister|Register|DefaultRegisterer|DefaultGatherer)$
          msg: metrics take the Registerer they are handed
        - pattern: ^promauto\.New
          msg: metrics take the Registerer they are handed
        - pattern: ^http\.(DefaultClient|DefaultServeMux|Get|Post|Head|PostForm|HandleFunc|Handle|ListenAndServe)$
          msg: the global client has no timeouts, and the global mux is shared
        - pattern: ^raft\.Raft\.VerifyLeader$
          msg: it relies on responses to heartbeats, which prove nothing; use Member.ConfirmTerm

  exclusions:
    generated: strict
    warn-unused: false
    rules:
      # The clock is forbidden in the pure packages only (their tests included).
      - path-except: ^(partition/|coordinator/access/[^/]*$|coordinator/core/|dataplane/internal/(kv/entry|replication/(hold|replica|routing))/)
        linters: [forbidigo]
        text: a pure package takes the time as an argument
      # Only commands write to standard output and set exit codes.
      - path: ^cmd/holdfast/main\.go$
        linters: [forbidigo]
        text: os\.Exit
      # The examples use log.Fatal, and serve values as application/octet-stream.
      - path: ^coordinator/cluster/example/
        linters: [depguard, gosec]
        text: (import 'log'|G705)
      - path: ^scripts/
        linters: [forbidigo]
        text: (os\.Exit|standard output)
      - path: _test\.go$
        linters: [errcheck, bodyclose, errorlint, exhaustive, gosec, noctx, usestdlibvars]
      - path: ^scripts/
        linters: [gosec, noctx]
      - path: _test\.go$
        linters: [nolintlint]
        text: is unused for linter
      - path: ^scripts/
        linters: [errcheck]
        text: os\.Remove # the files are temporary
      - path: _test\.go$
        linters: [forbidigo]
        text: os\.Exit # TestMain
      - path: (^scripts/|_test\.go$)
        linters: [revive]
        text: exported|package-comments
      - source: '^\s+\w.*\s`\w+:".*"`$' # a struct tag cannot be broken
        linters: [lll]
      - source: ^\s*// # such a line may continue a sentence
        linters: [gocritic]
        text: a trailing comment needs a subject

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
  uniq-by-line: false
