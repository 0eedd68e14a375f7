"""asgard-api-plugin-metrics-mesos: finds the leader by /redirect, reads /slaves, /tasks, /health and
/metrics/snapshot, and serves what it makes of them to a monitoring system by Flask."""
import os
import sys

from task import TAKES, Task  # also knows where `common` is
from mesos_http import Steps, find_leader, get_json  # noqa: E402

MASTERS, AGENT = sys.argv[1].split(','), sys.argv[2]
for place, master in enumerate(MASTERS):
    os.environ['HOLLOWMAN_MESOS_ADDRESS_%d' % place] = 'http://' + master

from flask import Flask  # noqa: E402
from metrics import asgard_api_plugin_init  # noqa: E402

S = Steps('asgard-api-plugin-metrics-mesos masters=%s' % MASTERS)
api = Flask(__name__)
api.register_blueprint(asgard_api_plugin_init()['blueprint'])
client = api.test_client()


def check(path, expected):
    """What it says at `path` has these values."""
    said = client.get(path).get_json()
    found = {key: said.get(key) for key in expected}
    if found != expected:
        S.fail('%s says %s, expected %s' % (path, found, expected))
    S.ok('%s: %s' % (path, found))


agents = get_json(find_leader(MASTERS), '/slaves')['slaves']
total = get_json(AGENT, '/state')['resources']
with Task(MASTERS[0], AGENT):
    check('/masters/alive', {'all_ok': 1, 'masters_down': 0})
    check('/attrs', {'rack': ['a']})
    check('/slaves-with-attrs/count?rack=a', {'total_slaves': len(agents)})
    check('/slaves-with-attrs/count?rack=b', {'total_slaves': 0})
    check('/attr-usage?rack=a', {
        'cpu_total': total['cpus'], 'cpu_used': TAKES['cpus'],
        'cpu_pct': round(TAKES['cpus'] * 100 / total['cpus'], 1)})
    check('/tasks/count', {'task_running': 1, 'web.1_task_running': 1})
    check('/leader?prefix=master/', {
        'master/elected': 1, 'master/slaves_active': len(agents), 'master/tasks_running': 1,
        'master/frameworks_active': 1, 'master/cpus_total': total['cpus'],
        'master/cpus_used': TAKES['cpus'], 'master/mem_used': TAKES['mem'],
        'master/mem_percent': TAKES['mem'] / total['mem']})
S.done()
