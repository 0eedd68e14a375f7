"""Garbage on the port for zk:// harms nobody: the next client is served, and no master dies.

garbage.py HOLDFAST DIRECTORY [SEED]
"""
import random
import socket
import struct
import sys

from kazoo.client import KazooClient
from kazoo.protocol.serialization import Connect

from cluster import fail, of_arguments, say

IDLE = 100
FRAMES = 3000


def connect(address):
    host, port = address.rsplit(':', 1)
    return socket.create_connection((host, int(port)), timeout=30)


def framed(record):
    return struct.pack('!i', len(record)) + bytes(record)


def garbage(chance):
    """Bytes that are no request, or nearly one."""
    length = chance.choice((0, 1, 4, 8, 13, 40, 300, 20000))
    noise = bytes(chance.getrandbits(8) for _ in range(length))
    operation = chance.choice((1, 3, 4, 8, 9, 11, 12, 14, 100, 101, 105, -11, 77))
    return chance.choice((
        noise,
        framed(noise),
        framed(struct.pack('!ii', 1, operation) + noise),
        struct.pack('!i', chance.choice((-1, 0, 1 << 30, 0x7fffffff))) + noise,
        framed(struct.pack('!iiqiii', -8, 101, 0, 0x7fffffff, -5, 3)),
    ))


def main():
    cluster = of_arguments()
    seed = int(sys.argv[3]) if len(sys.argv) > 3 else random.SystemRandom().randrange(1 << 32)
    chance = random.Random(seed)
    say('seed %d' % seed)
    addresses = cluster.zk().split(',')
    idle = [connect(addresses[0]) for _ in range(IDLE)]
    hello = framed(Connect(0, 0, 10000, 0, b'\0' * 16, None).serialize())
    for number in range(FRAMES):
        stream = connect(addresses[0])
        try:
            # Half of them are clients first.
            stream.sendall((hello if number % 2 else b'') + garbage(chance))
            if chance.random() < 0.2:
                stream.settimeout(0.05)
                stream.recv(100)
        except OSError:
            pass
        finally:
            stream.close()
    client = KazooClient(hosts=addresses[0] + '/mesos', timeout=10)
    client.start(timeout=30)
    if len(client.get_children('/')) != 1:
        fail('no leader')
    client.stop()
    client.close()
    for each in idle:
        each.settimeout(30)
        if each.recv(1):
            fail('an answer to nothing')
        each.close()
    for master in cluster.masters():
        if cluster.get(master['http'], '/health')[0] != 200:
            fail('%s is dead' % master['http'])
    say('garbage: %d frames and %d idle connections harmed nothing' % (FRAMES, IDLE))


main()
