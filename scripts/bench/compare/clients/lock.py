"""An application on redis-py's Lock. ../contender.go describes its requests and replies."""
import logging
import sys

from redis.cluster import ClusterNode, RedisCluster

logging.disable()  # the cluster client logs a traceback for each MOVED
addresses = [address.split(":") for address in sys.argv[4].split(",")]
client = RedisCluster(startup_nodes=[ClusterNode(host, int(port)) for host, port in addresses])
locks = {}


def acquire(handle, key, seconds, _limit):
    lock = client.lock(key, timeout=float(seconds))
    if not lock.acquire(blocking=False):
        return False
    locks[handle] = lock
    return True


def extend(handle):
    return locks.pop(handle).reacquire()


def release(handle):
    locks.pop(handle).release()
    return True


requests = {"acquire": acquire, "extend": extend, "release": release}
for line in sys.stdin:
    name, *args = line.split()
    try:
        print("+true" if requests[name](*args) else "+false", flush=True)
    except Exception as error:
        print("-" + repr(error), flush=True)
