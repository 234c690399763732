#!/usr/bin/env bash
# Uses a tool for Redis. ../libraries.go describes the arguments.
set -euo pipefail
port=$1
cli() { redis-cli -p "$port" "$@"; }

case "$2 $3" in
  "redis-cli core")
    seq 1000 | sed 's/.*/SET pipe:& v\r/' | cli --pipe | grep 'errors: 0, replies: 1000'
    [[ "$(cli --scan --pattern 'pipe:*' | sort -u | wc -l)" == 1000 ]]
    cli --cluster check "$(cli cluster info | grep -o '127.0.0.1:[0-9]*')" # the error names the cluster port
    ;;
  "redis-cli more")
    cli hset sizes:hash field value
    cli rpush sizes:list element
    cli sadd sizes:set member
    cli zadd sizes:zset 1 member
    for option in --bigkeys --memkeys; do
      [[ "$(cli $option | grep -cE '^Biggest +(string|hash|list|set|zset) found')" == 5 ]]
    done
    ;;
  "redis-benchmark core")
    redis-benchmark -p "$port" -q -n 100
    ;;
  "redis_exporter core")
    cli set exported 1
    cli -n 1 set exported 1
    prometheus-redis-exporter -redis.addr "127.0.0.1:$port" -web.listen-address "$FREE_ADDRESS" &
    trap 'kill $!' EXIT
    page=$(curl -sS --retry 30 --retry-connrefused --retry-delay 1 "$FREE_ADDRESS/metrics")
    for metric in up commands_processed_total memory_used_bytes connected_clients 'db_keys{db="db0"}' 'db_keys{db="db1"}'; do
      echo "looking for redis_$metric"
      grep "^redis_$metric [1-9]" <<<"$page"
    done
    ;;
  *)
    echo "there is no step $2 $3" >&2
    exit 2
    ;;
esac
