# docs/internals/development.md#dependencies says what an update requires.
version: 2
updates:
  - package-ecosystem: gomod
    # scripts/bench/compare imports the product, so the two must be updated in one pull request.
    directories: [/, /scripts/bench/compare]
    allow:
      - dependency-type: all
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
    groups:
      libraries:
        patterns: ["*"]
        # These get pull requests of their own, because each needs a review.
        exclude-patterns: [go.etcd.io/bbolt, github.com/hashicorp/raft*]
    ignore:
      # Remove both once raft-boltdb/v2 has a release that does not import go-metrics/compat.
      - dependency-name: github.com/hashicorp/raft
        versions: [">= 1.8.0"]
      - dependency-name: github.com/hashicorp/go-metrics
        versions: [">= 0.7.0"]

  - package-ecosystem: gomod
    directories: [/.ci, /.ci/*, /scripts/release/dist, /scripts/release/installtest, /scripts/processtest/testdata/goclient]
    allow:
      - dependency-type: all # go.mod lists tools as indirect
    schedule:
      interval: quarterly
    groups:
      tools:
        patterns: ["*"]

  - package-ecosystem: npm
    directories: [/docs/.vitepress, /scripts/bench/compare/clients, /scripts/processtest/testdata/web]
    schedule:
      interval: quarterly
    groups:
      npm:
        patterns: ["*"]

  # These libraries are part of the binary. A test fails until coordinator/ops/console/vendor.sh has copied an update.
  - package-ecosystem: npm
    directory: /coordinator/ops/console
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
    groups:
      console:
        patterns: ["*"]

  - package-ecosystem: docker
    directory: /
    schedule:
      interval: weekly

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: quarterly
