# Three coordinators and three nodes on one machine:
#
#   docker compose -f scripts/deploy/compose.yaml up --wait
#
# The servers use no TLS and no access control, so only this machine gets a port: http://127.0.0.1:7070/.
name: holdfast

x-server: &server
  image: holdfast:latest
  pull_policy: never # c1 builds the image
  read_only: true
  tmpfs: ["/tmp:mode=1777"] # unlike the image's volume, it is deleted with the container
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 30s # longer than --shutdown-delay and --shutdown-timeout together
  healthcheck: # "up --wait" returns when the cluster accepts writes
    test: [CMD, holdfast, wait-ready, --for=ready, --timeout=2s]
    interval: 2s
    timeout: 5s
    start_period: 5m

x-coordinator: &coordinator
  <<: *server
  environment:
    HOLDFAST_SERVER: 127.0.0.1:7080 # for the health check and other commands in the container

services:
  c1:
    <<: *coordinator
    build: ../..
    pull_policy: build
    command: [coordinator, --insecure, --id=c1, --data-dir=/data/holdfast, --http-addr=0.0.0.0:7080, --advertise-http-addr=c1:7080, --peer-addr=c1:7081, "--initial-cluster=c1=c1:7081,c2=c2:7081,c3=c3:7081"]
    volumes: [c1:/data]
  c2:
    <<: *coordinator
    command: [coordinator, --insecure, --id=c2, --data-dir=/data/holdfast, --http-addr=0.0.0.0:7080, --advertise-http-addr=c2:7080, --peer-addr=c2:7081, "--initial-cluster=c1=c1:7081,c2=c2:7081,c3=c3:7081"]
    volumes: [c2:/data]
  c3:
    <<: *coordinator
    command: [coordinator, --insecure, --id=c3, --data-dir=/data/holdfast, --http-addr=0.0.0.0:7080, --advertise-http-addr=c3:7080, --peer-addr=c3:7081, "--initial-cluster=c1=c1:7081,c2=c2:7081,c3=c3:7081"]
    volumes: [c3:/data]
  n1:
    <<: *server
    command: [node, --insecure, --id=n1, --data-dir=/data/holdfast, --http-addr=0.0.0.0:7070, --advertise-http-addr=n1:7070, --redis-addr=0.0.0.0:6379, --peer-addr=n1:7071, "--coordinators=c1:7081,c2:7081,c3:7081"]
    ports: ["127.0.0.1:7070:7070"] # add "127.0.0.1:6379:6379" for Redis clients on this machine
    volumes: [n1:/data]
  n2:
    <<: *server
    command: [node, --insecure, --id=n2, --data-dir=/data/holdfast, --http-addr=0.0.0.0:7070, --advertise-http-addr=n2:7070, --redis-addr=0.0.0.0:6379, --peer-addr=n2:7071, "--coordinators=c1:7081,c2:7081,c3:7081"]
    volumes: [n2:/data]
  n3:
    <<: *server
    command: [node, --insecure, --id=n3, --data-dir=/data/holdfast, --http-addr=0.0.0.0:7070, --advertise-http-addr=n3:7070, --redis-addr=0.0.0.0:6379, --peer-addr=n3:7071, "--coordinators=c1:7081,c2:7081,c3:7081"]
    volumes: [n3:/data]

volumes: {c1: {}, c2: {}, c3: {}, n1: {}, n2: {}, n3: {}}
