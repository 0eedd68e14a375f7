"""A cluster of `holdfast dev` as a client's operator sees it: who leads, kill it, start it again."""
import json
import os
import signal
import subprocess
import sys
import time
from http.client import HTTPConnection

DEADLINE_SECONDS = 60


def say(text):
    print(text, flush=True)


def fail(text):
    """Ends the process, whatever its threads do."""
    say('FAILED: ' + text)
    os._exit(1)


def until(what, look):
    """Looks again and again until there is something to see, and returns it."""
    end = time.monotonic() + DEADLINE_SECONDS
    while time.monotonic() < end:
        seen = look()
        if seen:
            return seen
        time.sleep(0.02)
    fail('%s: not within %d s' % (what, DEADLINE_SECONDS))


class Cluster:
    def __init__(self, program, directory):
        self.program = program
        self.directory = directory

    def masters(self):
        with open(os.path.join(self.directory, 'cluster.json')) as file:
            return json.load(file)['masters']

    def zk(self):
        """Where masters answer clients that know only zk://."""
        name = '--zk-listen='
        flags = (flag for master in self.masters() for flag in master['argv'])
        return ','.join(flag[len(name):] for flag in flags if flag.startswith(name))

    def get(self, address, path):
        """Status, Location and body of a GET."""
        host, port = address.rsplit(':', 1)
        connection = HTTPConnection(host, int(port), timeout=5)
        try:
            connection.request('GET', path)
            response = connection.getresponse()
            return response.status, response.getheader('Location'), response.read()
        except OSError:
            return None, None, b''
        finally:
            connection.close()

    def read(self, path):
        """What the leader says."""
        def ask():
            for master in self.masters():
                status, _, body = self.get(master['http'], path)
                if status == 200:
                    return json.loads(body)
        return until('an answer to ' + path, ask)

    def leader(self):
        """The master that leads."""
        def ask():
            for master in self.masters():
                if self.get(master['http'], '/slaves')[0] == 200:
                    return master
        return until('a leader', ask)

    def kill_leader(self):
        """kill -9. Returns who it was, and the moment."""
        leader = self.leader()
        at = time.monotonic()
        os.kill(leader['pid'], signal.SIGKILL)
        # `dev` would take it for alive as long as its port is.
        until('its end', lambda: not self.get(leader['http'], '/health')[0])
        return leader, at

    def resume(self):
        """Starts what does not run, and returns when all of it serves."""
        command = [self.program, 'dev', '--detach', '--dir', self.directory]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        if done.returncode:
            fail('dev: ' + done.stdout.decode())


def of_arguments():
    return Cluster(sys.argv[1], sys.argv[2])
