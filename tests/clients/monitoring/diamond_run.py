"""diamond-next: the daemon itself with its own collector for Mesos, once for the leader and once for
an agent. Its archive is what a time series database would get."""
import os
import signal
import subprocess
import sys
import tempfile
import time

from task import FRAMEWORK, TAKES, Task  # also knows where `common` is
from mesos_http import Steps, find_leader, get_json  # noqa: E402

MASTERS, AGENT = sys.argv[1].split(','), sys.argv[2]
CONFIGURATION = """
[server]
handlers = diamond.handler.archive.ArchiveHandler
user =
group =
collectors_path = {prefix}/share/diamond/collectors/mesos
collectors_config_path = {folder}
handlers_config_path = {folder}
[handlers]
keys = out
[[handlersDefault]]
[[ArchiveHandler]]
log_file = {folder}/archive
[collectors]
[[collectorsDefault]]
hostname = it
path_prefix =
interval = 1
[[MesosCollector]]
enabled = True
host = {host}
port = {port}
master = {is_master}
[loggers]
keys = root
[formatters]
keys = line
[logger_root]
level = WARNING
handlers = out
[handler_out]
class = StreamHandler
level = WARNING
formatter = line
args = (sys.stdout,)
[formatter_line]
format = %(levelname)s %(message)s
"""
S = Steps('diamond-next masters=%s agent=%s' % (MASTERS, AGENT))


def collected(address, is_master, last):
    """What the daemon collects from `address`, up to its second round of the metric `last`."""
    folder = tempfile.mkdtemp(prefix='diamond')
    host, port = address.rsplit(':', 1)
    with open(folder + '/diamond.conf', 'w') as file:
        file.write(CONFIGURATION.format(
            prefix=sys.prefix, folder=folder, host=host, port=port, is_master=is_master))
    daemon = subprocess.Popen(
        [sys.prefix + '/bin/diamond', '--foreground', '--log-stdout', '--skip-pidfile',
         '--configfile', folder + '/diamond.conf'], stdout=subprocess.PIPE, start_new_session=True)
    end = time.time() + 60
    lines, is_there = [], False
    while not is_there and time.time() < end and daemon.poll() is None:
        time.sleep(0.2)
        if os.path.exists(folder + '/archive'):
            with open(folder + '/archive') as archive:
                lines = archive.read().splitlines()
        is_there = sum(line.startswith('it.mesos.%s ' % last) for line in lines) >= 2
    # With the processes that it has started.
    os.killpg(daemon.pid, signal.SIGKILL)
    said = daemon.communicate()[0].decode()
    if not is_there:
        S.fail('no %s from %s, but %s\n%s' % (last, address, lines[-3:], said[-2000:]))
    values = (line.split(' ') for line in lines if line.count(' ') == 2)
    return {name: float(value) for name, value, _ in values}


def check(whose, values, expected):
    found = {name: values.get('it.mesos.' + name) for name in expected}
    if found != expected:
        S.fail('%s: %s, expected %s' % (whose, found, expected))
    S.ok('%s: %d metrics, among them %s' % (whose, len(values), found))


leader = find_leader(MASTERS)
total = get_json(AGENT, '/state')['resources']
with Task(MASTERS[0], AGENT):
    check('leader', collected(leader, True, 'master.uptime_secs'), {
        'master.elected': 1, 'master.slaves_active': 1, 'master.slaves_connected': 1,
        'master.frameworks_connected': 1, 'master.tasks_running': 1,
        'master.cpus_total': total['cpus'], 'master.cpus_used': TAKES['cpus'],
        'master.disk_total': total['disk'], 'master.mem_used': TAKES['mem'],
        'allocator.mesos.resources.cpus.total': total['cpus']})
    # The last one needs the framework's name from /slave(1)/state, and /monitor/statistics.
    executor = 'frameworks.%s.executors.web.1.' % FRAMEWORK
    check('agent', collected(AGENT, False, executor + 'mem_rss_bytes'), {
        'slave.registered': 1, 'slave.tasks_running': 1, 'slave.executors_running': 1,
        'slave.cpus_total': total['cpus'], 'slave.cpus_used': TAKES['cpus'],
        'slave.mem_used': TAKES['mem'], 'slave.mem_percent': TAKES['mem'] / total['mem'],
        executor + 'cpus_limit': TAKES['cpus'],
        executor + 'mem_limit_bytes': TAKES['mem'] * 1048576})
S.done()
