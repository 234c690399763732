"""An application on redis-py. ../apps.go describes its arguments, requests and replies."""
import logging
import sys

import redis

_, mode, retries, address = sys.argv[1:]
host, port = address.split(":")
logging.disable()  # the cluster client logs a traceback for each MOVED
sys.unraisablehook = lambda _: None  # and it prints one if it fails to read the slots again

options = {"username": "default", "password": "any", "decode_responses": True}
if mode != "cluster":
    client = redis.Redis(host, port, **options)
elif retries == "default":
    client = redis.RedisCluster(host, port, **options)
else:
    redis.RedisCluster.RedisClusterRequestTTL = 1
    client = redis.RedisCluster(host, port, **options, cluster_error_retry_attempts=1)


def pipeline(*keys):
    pipe = client.pipeline(transaction=False)
    for key in keys:
        pipe.incr(key)
    if mode == "cluster" and retries != "default":
        return pipe.send_cluster_commands(pipe.command_stack, allow_redirections=False)
    return pipe.execute()


def transaction(key, value=None):
    node = client.get_redis_connection(client.get_node_from_key(key)) if mode == "cluster" else client
    with node.pipeline() as pipe:
        pipe.watch(key)
        if value:
            client.set(key, value)
        pipe.multi()
        try:
            return pipe.incr(key).incr(key).execute()
        except redis.WatchError:
            return None


def scan(pattern):
    return len(set(client.scan_iter(match=pattern)))


def text(reply):
    if isinstance(reply, list):
        return " ".join(map(str, reply))
    return "nil" if reply is None else "OK" if reply is True else str(reply)


requests = {"pipeline": pipeline, "transaction": transaction, "scan": scan}
for line in sys.stdin:
    name, *args = line.split()
    try:
        print("+" + text(requests[name](*args) if name in requests else client.execute_command(name, *args)), flush=True)
    except Exception as error:
        print("-" + repr(error), flush=True)
