# The house rules that a machine can check. `make lint` runs this with the
# version of golangci-lint pinned in .ci/go.mod.
version: "2"

run:
  timeout: 10m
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
    gosec:
      excludes:
        - G103 # unsafe: three places, each with its reason beside it
        - G104 # errcheck looks for errors that are not handled
        - G115 # conversions of integers: what decodes bytes checks ranges, and is fuzzed
        - G304 # paths come from the operator's flags and from our own directories
        - G404 # random numbers here spread load and retries; they guard nothing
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

    # A package imports only what stands below it. `$` ends an exact name;
    # without it a whole tree is meant. Tests may reach further.
    depguard:
      rules:
        partition:
          list-mode: lax
          files: ["**/partition/*.go", "!$test"]
          deny: &project
            - pkg: github.com/holdfast-io/holdfast
              desc: a package imports only what stands below it
        access:
          list-mode: lax
          files: ["**/access/*.go", "!$test"]
          deny: *project
        transport:
          list-mode: lax
          files: ["**/transport/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/transport/resolver$
        resolver:
          list-mode: lax
          files: ["**/transport/resolver/*.go", "!$test"]
          deny: *project
        certs:
          list-mode: lax
          files: ["**/transport/certs/*.go", "!$test"]
          deny: *project
          allow: [github.com/holdfast-io/holdfast/transport/resolver$]
        certmetrics:
          list-mode: lax
          files: ["**/transport/certs/certmetrics/*.go", "!$test"]
          deny: *project
          allow: [github.com/holdfast-io/holdfast/transport/certs$]
        lock:
          list-mode: lax
          files: ["**/dataplane/client/lock/*.go"]
          deny: *project
          allow: [github.com/holdfast-io/holdfast/dataplane/client]
        certs-authority:
          list-mode: lax
          files: ["**/transport/certs/authority/*.go", "!$test"]
          deny: *project
          allow: [github.com/holdfast-io/holdfast/transport/certs$]
        authority-users:
          list-mode: lax
          files: ["!**/cmd/**/*.go", "!**/scripts/**/*.go", "!$test"]
          deny:
            - pkg: github.com/holdfast-io/holdfast/transport/certs/authority
              desc: a server never has the key of the certificate authority
        httpaccess:
          list-mode: lax
          files: ["**/coordinator/access/httpaccess/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/coordinator/access$
            - github.com/holdfast-io/holdfast/transport$
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/transport/httpguard$
        httprelay:
          list-mode: lax
          files: ["**/coordinator/ops/httprelay/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/transport/resolver$
            - github.com/holdfast-io/holdfast/transport/httpguard$
            - github.com/holdfast-io/holdfast/coordinator/access/httpaccess$
        console:
          list-mode: lax
          files: ["**/coordinator/ops/console/*.go", "!$test"]
          deny: *project
          allow: [github.com/holdfast-io/holdfast/transport/httpguard$]
        httpprofile:
          list-mode: lax
          files: ["**/coordinator/ops/httpprofile/*.go", "!$test"]
          deny: *project
          allow: [github.com/holdfast-io/holdfast/transport/httpguard$]
        memnet:
          list-mode: lax
          files: ["**/transport/memnet/*.go", "!$test"]
          deny: *project
        memhttp:
          list-mode: lax
          files: ["**/transport/memnet/memhttp/*.go", "!$test"]
          deny: *project
          allow: [github.com/holdfast-io/holdfast/transport/memnet$]
        datadir:
          list-mode: lax
          files: ["**/coordinator/datadir/*.go", "!$test"]
          deny: *project
        docs:
          list-mode: lax
          files: ["**/docs/*.go", "!$test"]
          deny: *project
        openapitest-users:
          list-mode: lax
          files: ["!**/coordinator/ops/openapi/openapitest/*.go", "!$test"]
          deny:
            - pkg: github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest
              desc: only tests compare servers with the OpenAPI document
            - pkg: github.com/getkin/kin-openapi
              desc: only tests compare servers with the OpenAPI document
        metricstest-users:
          list-mode: lax
          files: ["!$test"]
          deny:
            - pkg: github.com/holdfast-io/holdfast/coordinator/ops/metricstest
              desc: only tests read the list of metrics
        memnet-users:
          list-mode: lax
          files: ["!**/coordinator/coordinatortest/*.go", "!**/memhttp/*.go", "!$test"]
          deny:
            - pkg: github.com/holdfast-io/holdfast/transport/memnet
              desc: only tests run on a network in memory
            - pkg: github.com/holdfast-io/holdfast/transport/waittest
              desc: only tests wait for conditions by polling
        logging:
          list-mode: lax
          files: ["**/internal/logging/*.go", "!$test"]
          deny: *project
        codec:
          list-mode: lax
          files: ["**/dataplane/internal/kv/codec/*.go", "!$test"]
          deny: *project
        entry:
          list-mode: lax
          files: ["**/dataplane/internal/kv/entry/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/codec$
        transaction:
          list-mode: lax
          files: ["**/dataplane/internal/kv/transaction/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/codec$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
        history:
          list-mode: lax
          files: ["**/dataplane/internal/kv/history/*.go", "!$test"]
          deny: *project
          allow: [github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$]
        watch:
          list-mode: lax
          files: ["**/dataplane/internal/kv/watch/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/history$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/listing$
        replica:
          list-mode: lax
          files: ["**/dataplane/internal/replication/replica/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction$
        storage:
          list-mode: lax
          files: ["**/dataplane/internal/storage/**/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/coordinator/datadir$
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/codec$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/history$
            - github.com/holdfast-io/holdfast/dataplane/internal/metrics$
            - github.com/holdfast-io/holdfast/dataplane/internal/storage
        storage-engine:
          list-mode: lax
          files: ["**/dataplane/internal/storage/*.go", "!$test"]
          deny:
            - pkg: go.etcd.io/bbolt
              desc: only partitionfile knows bbolt
        wal:
          list-mode: lax
          files: ["**/dataplane/internal/storage/wal/*.go", "!$test"]
          deny: *project
          allow: [github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk$]
        partitionfile:
          list-mode: lax
          files: ["**/dataplane/internal/storage/partitionfile/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/codec$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
            - github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk$
        routing:
          list-mode: lax
          files: ["**/dataplane/internal/replication/routing/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/replica$
        wire:
          list-mode: lax
          files: ["**/dataplane/internal/replication/wire/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/codec$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/listing$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/replica$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/watch$
        listing:
          list-mode: lax
          files: ["**/dataplane/internal/kv/listing/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
        clock:
          list-mode: lax
          files: ["**/dataplane/internal/replication/clock/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/replica$
            - github.com/holdfast-io/holdfast/coordinator/bootclock$
        metrics:
          list-mode: lax
          files: ["**/dataplane/internal/metrics/*.go", "!$test"]
          deny: *project
        peer:
          list-mode: lax
          files: ["**/dataplane/internal/replication/peer/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/transport$
            - github.com/holdfast-io/holdfast/coordinator/mapclient$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/codec$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/listing$
            - github.com/holdfast-io/holdfast/dataplane/internal/metrics$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/replica$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/routing$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/watch$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/wire$
        snapshot:
          list-mode: lax
          files: ["**/dataplane/internal/replication/snapshot/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/transport$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/codec$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/peer$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/replica$
            - github.com/holdfast-io/holdfast/dataplane/internal/storage$
        hold:
          list-mode: lax
          files: ["**/dataplane/internal/replication/hold/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/replica$
        capture:
          list-mode: lax
          files: ["**/dataplane/internal/replication/capture/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/codec$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/hold$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/replica$
            - github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/watch$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/wire$
        executor:
          list-mode: lax
          files: ["**/dataplane/internal/replication/executor/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/transport$
            - github.com/holdfast-io/holdfast/coordinator/mapclient$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/hold$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/listing$
            - github.com/holdfast-io/holdfast/dataplane/internal/metrics$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/peer$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/replica$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/routing$
            - github.com/holdfast-io/holdfast/dataplane/internal/storage$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/watch$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/wire$
        activity:
          list-mode: lax
          files: ["**/dataplane/internal/api/activity/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition
            - github.com/holdfast-io/holdfast/coordinator/ops/status$
        gateway:
          list-mode: lax
          files: ["**/dataplane/internal/api/gateway/**/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/coordinator/ops/console$
            - github.com/holdfast-io/holdfast/coordinator/ops/httprelay$
            - github.com/holdfast-io/holdfast/docs$
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/partition
            - github.com/holdfast-io/holdfast/coordinator/access$
            - github.com/holdfast-io/holdfast/transport$
            - github.com/holdfast-io/holdfast/transport/httpguard$
            - github.com/holdfast-io/holdfast/coordinator/access/httpaccess$
            - github.com/holdfast-io/holdfast/coordinator/ops/httpprofile$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/capture$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/listing$
            - github.com/holdfast-io/holdfast/dataplane/internal/metrics$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/replica$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/watch$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/routing$
            - github.com/holdfast-io/holdfast/dataplane/internal/api/activity$
            - github.com/holdfast-io/holdfast/coordinator/ops/status$
            - github.com/holdfast-io/holdfast/dataplane/internal/api/gateway
        dataplane-client:
          list-mode: lax
          files: ["**/dataplane/client/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/transport/resolver$
            - github.com/holdfast-io/holdfast/partition
        # go mod tidy adds what these tests import to the go.sum of programs that use the client.
        dataplane-client-tests:
          list-mode: lax
          files: ["**/dataplane/client/*_test.go"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/transport/wait$
            - github.com/holdfast-io/holdfast/partition
            - github.com/holdfast-io/holdfast/transport/memnet
            - github.com/holdfast-io/holdfast/dataplane/client$
        redis:
          list-mode: lax
          files: ["**/dataplane/internal/api/redis/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/coordinator/access$
            - github.com/holdfast-io/holdfast/coordinator/access/httpaccess$
            - github.com/holdfast-io/holdfast/transport/httpguard$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
            - github.com/holdfast-io/holdfast/dataplane/internal/api/gateway$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/listing$
            - github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/replica$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction$
        resp:
          list-mode: lax
          files: ["**/dataplane/internal/api/redis/resp/*.go", "!$test"]
          deny: *project
        dataplane:
          list-mode: lax
          files: ["**/dataplane/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/coordinator/ops/console$
            - github.com/holdfast-io/holdfast/coordinator/ops/httprelay$
            - github.com/holdfast-io/holdfast/coordinator/datadir$
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/coordinator/access/httpaccess$
            - github.com/holdfast-io/holdfast/partition
            - github.com/holdfast-io/holdfast/coordinator/access$
            - github.com/holdfast-io/holdfast/transport$
            - github.com/holdfast-io/holdfast/coordinator/mapclient$
            - github.com/holdfast-io/holdfast/dataplane
            - github.com/holdfast-io/holdfast/coordinator/ops/status$
        backup:
          list-mode: lax
          files: ["**/dataplane/backup/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/coordinator/access$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/capture$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/codec$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
            - github.com/holdfast-io/holdfast/dataplane/internal/metrics$
        backup-bucket:
          list-mode: lax
          files: ["**/dataplane/backup/bucket/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/dataplane/backup$
        backup-restore:
          list-mode: lax
          files: ["**/dataplane/backup/restore/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/dataplane/backup$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/capture$
            - github.com/holdfast-io/holdfast/dataplane/client$
        gofakes3-users:
          list-mode: lax
          files: ["!$test"]
          deny:
            - pkg: github.com/johannesboyne/gofakes3
              desc: only tests need a fake S3
        memlimit:
          list-mode: lax
          files: ["**/cmd/internal/memlimit/*.go", "!$test"]
          deny: *project
          allow: [github.com/holdfast-io/holdfast/dataplane$]
        simulation:
          list-mode: lax
          files: ["**/dataplane/simulation/*.go", "**/dataplane/simulation/internal/model/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/dataplane/simulation/internal/model$
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/hold$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/entry$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/listing$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/history$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/replica$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction$
            - github.com/holdfast-io/holdfast/dataplane/internal/kv/watch$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/wire$
            - github.com/holdfast-io/holdfast/dataplane/internal/replication/routing$
            - github.com/holdfast-io/holdfast/coordinator/core/state$
            - github.com/holdfast-io/holdfast/coordinator/core/liveness$
            - github.com/holdfast-io/holdfast/coordinator/core/rebalance$
            - github.com/holdfast-io/holdfast/coordinator/core/protocol$
            - github.com/holdfast-io/holdfast/coordinator/access$
        redistest:
          list-mode: lax
          files: ["**/dataplane/redistest/*.go"]
          deny: *project
        redistest-users:
          list-mode: lax
          files: ["!**/scripts/**/*.go", "!**/.ci/**/*.go", "!$test"]
          deny:
            - pkg: github.com/holdfast-io/holdfast/dataplane/redistest
              desc: only tests and scripts are clients of the Redis ports
        wait-users:
          list-mode: lax
          files: ["!**/scripts/**/*.go", "!$test"]
          deny:
            - pkg: github.com/holdfast-io/holdfast/transport/wait$
              desc: only tests and scripts poll for conditions
        simulation-users:
          list-mode: lax
          files: ["!**/dataplane/simulation/*.go", "!**/scripts/simulate/*.go", "!**/scripts/golden/*.go", "!$test"]
          deny:
            - pkg: github.com/holdfast-io/holdfast/dataplane/simulation
              desc: only tests, scripts/simulate and scripts/golden run the simulator
        faultfiles-users:
          list-mode: lax
          files: ["!$test"]
          deny:
            - pkg: github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles
              desc: only tests have disks that fail
        packtest-users:
          list-mode: lax
          files: ["!$test"]
          deny:
            - pkg: github.com/holdfast-io/holdfast/coordinator/core/internal/pack/packtest
              desc: only tests compare the types with their recorded format
        coordinator-pack:
          list-mode: lax
          files: ["**/coordinator/core/internal/pack/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/coordinator/access$
        coordinator-state:
          list-mode: lax
          files: ["**/coordinator/core/state/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/coordinator/access$
            - github.com/holdfast-io/holdfast/coordinator/core/internal/pack$
        coordinator-liveness:
          list-mode: lax
          files: ["**/coordinator/core/liveness/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/coordinator/core/state$
        coordinator-rebalance:
          list-mode: lax
          files: ["**/coordinator/core/rebalance/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/coordinator/core/state$
            - github.com/holdfast-io/holdfast/coordinator/core/liveness$
        coordinator-ownership:
          list-mode: lax
          files: ["**/coordinator/core/ownership/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/coordinator/core/state$
        coordinator-protocol:
          list-mode: lax
          files: ["**/coordinator/core/protocol/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/coordinator/access$
            - github.com/holdfast-io/holdfast/coordinator/core/internal/pack$
            - github.com/holdfast-io/holdfast/coordinator/core/liveness$
            - github.com/holdfast-io/holdfast/coordinator/core/ownership$
        coordinator-mapclient:
          list-mode: lax
          files: ["**/coordinator/mapclient/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/coordinator/datadir$
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/coordinator/access$
            - github.com/holdfast-io/holdfast/transport$
            - github.com/holdfast-io/holdfast/coordinator/core/protocol$
            - github.com/holdfast-io/holdfast/coordinator/core/liveness$
        coordinator-status:
          list-mode: lax
          files: ["**/coordinator/ops/status/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/partition/mapjson$
            - github.com/holdfast-io/holdfast/transport$
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/coordinator/access/httpaccess$
            - github.com/holdfast-io/holdfast/transport/httpguard$
            - github.com/holdfast-io/holdfast/coordinator/ops/httprelay$
            - github.com/holdfast-io/holdfast/coordinator/core/state$
        coordinator-cluster:
          list-mode: lax
          files: ["**/coordinator/cluster/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/transport$
            - github.com/holdfast-io/holdfast/transport/resolver$
            - github.com/holdfast-io/holdfast/coordinator/mapclient$
            - github.com/holdfast-io/holdfast/coordinator/core/protocol$
            - github.com/holdfast-io/holdfast/coordinator/core/liveness$
            - github.com/holdfast-io/holdfast/coordinator/core/ownership$
            - github.com/holdfast-io/holdfast/coordinator/bootclock$
        cluster-users:
          list-mode: lax
          files: ["**/dataplane/**", "**/cmd/**", "!$test"]
          deny:
            - pkg: github.com/holdfast-io/holdfast/coordinator/cluster
              desc: the library is for other people's servers; a data node uses coordinator/mapclient
        coordinator-lifecycle:
          list-mode: lax
          files: ["**/coordinator/internal/lifecycle/*.go", "!$test"]
          deny: *project
        coordinator-metrics:
          list-mode: lax
          files: ["**/coordinator/internal/metrics/*.go", "!$test"]
          deny: *project
        coordinator-fsm:
          list-mode: lax
          files: ["**/coordinator/internal/fsm/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/coordinator/access$
            - github.com/holdfast-io/holdfast/coordinator/core/state$
            - github.com/holdfast-io/holdfast/coordinator/internal/lifecycle$
        coordinator-raftgroup:
          list-mode: lax
          files: ["**/coordinator/internal/raftgroup/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/partition/mapjson$
            - github.com/holdfast-io/holdfast/transport$
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/coordinator/datadir$
            - github.com/holdfast-io/holdfast/coordinator/core/state$
            - github.com/holdfast-io/holdfast/coordinator/core/protocol$
            - github.com/holdfast-io/holdfast/coordinator/core/ownership$
            - github.com/holdfast-io/holdfast/coordinator/internal/lifecycle$
            - github.com/holdfast-io/holdfast/coordinator/internal/fsm$
            - github.com/holdfast-io/holdfast/coordinator/internal/metrics$
        coordinator-loops:
          list-mode: lax
          files: ["**/coordinator/internal/loops/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/coordinator/access$
            - github.com/holdfast-io/holdfast/coordinator/core/state$
            - github.com/holdfast-io/holdfast/coordinator/core/protocol$
            - github.com/holdfast-io/holdfast/coordinator/core/liveness$
            - github.com/holdfast-io/holdfast/coordinator/core/rebalance$
            - github.com/holdfast-io/holdfast/coordinator/core/ownership$
            - github.com/holdfast-io/holdfast/coordinator/internal/lifecycle$
            - github.com/holdfast-io/holdfast/coordinator/internal/fsm$
            - github.com/holdfast-io/holdfast/coordinator/internal/metrics$
            - github.com/holdfast-io/holdfast/coordinator/internal/raftgroup$
        coordinator-streams:
          list-mode: lax
          files: ["**/coordinator/internal/streams/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/partition/mapjson$
            - github.com/holdfast-io/holdfast/transport$
            - github.com/holdfast-io/holdfast/coordinator/access$
            - github.com/holdfast-io/holdfast/coordinator/access/httpaccess$
            - github.com/holdfast-io/holdfast/coordinator/core/state$
            - github.com/holdfast-io/holdfast/coordinator/core/protocol$
            - github.com/holdfast-io/holdfast/coordinator/internal/lifecycle$
            - github.com/holdfast-io/holdfast/coordinator/internal/fsm$
            - github.com/holdfast-io/holdfast/coordinator/internal/raftgroup$
        coordinator-registration:
          list-mode: lax
          files: ["**/coordinator/internal/registration/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/transport$
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/transport/resolver$
            - github.com/holdfast-io/holdfast/coordinator/core/state$
            - github.com/holdfast-io/holdfast/coordinator/core/protocol$
            - github.com/holdfast-io/holdfast/coordinator/core/liveness$
            - github.com/holdfast-io/holdfast/coordinator/internal/raftgroup$
        coordinator-admin:
          list-mode: lax
          files: ["**/coordinator/internal/admin/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/coordinator/ops/console$
            - github.com/holdfast-io/holdfast/coordinator/ops/httprelay$
            - github.com/holdfast-io/holdfast/docs$
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/partition/mapjson$
            - github.com/holdfast-io/holdfast/transport$
            - github.com/holdfast-io/holdfast/coordinator/access$
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/coordinator/access/httpaccess$
            - github.com/holdfast-io/holdfast/transport/httpguard$
            - github.com/holdfast-io/holdfast/coordinator/ops/httpprofile$
            - github.com/holdfast-io/holdfast/coordinator/core/state$
            - github.com/holdfast-io/holdfast/coordinator/ops/status$
            - github.com/holdfast-io/holdfast/coordinator/core/protocol$
            - github.com/holdfast-io/holdfast/coordinator/core/liveness$
            - github.com/holdfast-io/holdfast/coordinator/core/rebalance$
            - github.com/holdfast-io/holdfast/coordinator/internal/lifecycle$
            - github.com/holdfast-io/holdfast/coordinator/internal/fsm$
            - github.com/holdfast-io/holdfast/coordinator/internal/metrics$
            - github.com/holdfast-io/holdfast/coordinator/internal/raftgroup$
        coordinator:
          list-mode: lax
          files: ["**/coordinator/*.go", "!$test"]
          deny: *project
          allow:
            - github.com/holdfast-io/holdfast/coordinator/ops/console$
            - github.com/holdfast-io/holdfast/coordinator/ops/httprelay$
            - github.com/holdfast-io/holdfast/partition$
            - github.com/holdfast-io/holdfast/partition/mapjson$
            - github.com/holdfast-io/holdfast/transport$
            - github.com/holdfast-io/holdfast/transport/certs$
            - github.com/holdfast-io/holdfast/coordinator/access/httpaccess$
            - github.com/holdfast-io/holdfast/transport/httpguard$
            - github.com/holdfast-io/holdfast/coordinator/core/state$
            - github.com/holdfast-io/holdfast/coordinator/core/liveness$
            - github.com/holdfast-io/holdfast/coordinator/core/protocol$
            - github.com/holdfast-io/holdfast/coordinator/internal/lifecycle$
            - github.com/holdfast-io/holdfast/coordinator/internal/fsm$
            - github.com/holdfast-io/holdfast/coordinator/internal/metrics$
            - github.com/holdfast-io/holdfast/coordinator/internal/raftgroup$
            - github.com/holdfast-io/holdfast/coordinator/internal/loops$
            - github.com/holdfast-io/holdfast/coordinator/internal/streams$
            - github.com/holdfast-io/holdfast/coordinator/internal/registration$
            - github.com/holdfast-io/holdfast/coordinator/internal/admin$
            - github.com/holdfast-io/holdfast/coordinator/ops/status$
        # The protocol has no I/O: whatever these know of the world, they are told.
        pure:
          files:
            - "**/access/*.go"
            - "**/partition/*.go"
            - "**/dataplane/internal/kv/codec/*.go"
            - "**/dataplane/internal/kv/entry/*.go"
            - "**/dataplane/internal/replication/hold/*.go"
            - "**/dataplane/internal/replication/replica/*.go"
            - "**/dataplane/internal/replication/routing/*.go"
            - "**/coordinator/core/state/*.go"
            - "**/coordinator/core/liveness/*.go"
            - "**/coordinator/core/rebalance/*.go"
            - "**/coordinator/core/ownership/*.go"
            - "!$test"
          deny:
            - { pkg: context$, desc: a pure package waits for nothing }
            - { pkg: crypto/rand, desc: a pure package is given its random values }
            - { pkg: log, desc: a pure package returns what there is to say }
            - { pkg: math/rand, desc: a pure package is given its random values }
            - { pkg: net$, desc: a pure package does no I/O }
            - { pkg: net/http, desc: a pure package does no I/O }
            - { pkg: os, desc: a pure package does no I/O }
            - { pkg: sync$, desc: one goroutine at a time steps a pure package }
        everywhere:
          list-mode: lax
          files: ["$all"]
          deny:
            - { pkg: "log$", desc: log/slog is what logs }
            - { pkg: "math/rand$", desc: math/rand/v2 }
            - { pkg: io/ioutil, desc: io and os have it all }

    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.Sleep$
          msg: wait on a condition, a timer with a context, or use testing/synctest
        - pattern: ^time\.(Now|Since|Until|After|AfterFunc|NewTimer|NewTicker|Tick)$
          msg: a pure package is told the time
        - pattern: ^fmt\.Print(f|ln)?$
          msg: a library does not write to standard output
        - pattern: ^os\.Exit$
          msg: os.Exit stands once, in cmd/holdfast/main.go
        - pattern: ^prometheus\.(MustRegister|Register|DefaultRegisterer|DefaultGatherer)$
          msg: metrics take the Registerer they are handed
        - pattern: ^promauto\.New
          msg: metrics take the Registerer they are handed
        - pattern: ^http\.(DefaultClient|DefaultServeMux|Get|Post|Head|PostForm|HandleFunc|Handle|ListenAndServe)$
          msg: the global client has no timeouts, and the global mux is shared

  exclusions:
    generated: strict
    warn-unused: false
    rules:
      # The clock is forbidden in the pure packages only (their tests included).
      - path-except: ^(access|partition|dataplane/internal/kv/entry|dataplane/internal/replication/hold|dataplane/internal/replication/replica|dataplane/internal/replication/routing|coordinator/core/state|coordinator/core/liveness|coordinator/core/rebalance|coordinator/core/ownership)/
        linters: [forbidigo]
        text: a pure package is told the time
      # Commands are what standard output and exit codes are for.
      - path: ^cmd/holdfast/main\.go$
        linters: [forbidigo]
        text: os\.Exit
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
        text: os\.Remove # of what is temporary
      - path: _test\.go$
        linters: [forbidigo]
        text: os\.Exit # TestMain
      - path: (^scripts/|_test\.go$)
        linters: [revive]
        text: exported|package-comments

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
  uniq-by-line: false
