# ZooKeeper from the Debian packages `zookeeper` and `socat`, on three agents, without authentication.
#
#   holdfast service apply -f examples/zookeeper.yaml --wait
#   holdfast task exec zookeeper-0 -- sh zk config
name: zookeeper
role: db
instances: 3
replicated: true
env:
  ID: {template: "{{ instance.index + 1 }}"}
  ADDRESS: {template: "{{ instance.address }}:2181"}
  CLASSPATH: /usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar:/usr/share/java/commons-cli.jar
  # By default, Java would keep the old address of a moved member for 30 seconds.
  JAVA_TOOL_OPTIONS: -Xmx256m -Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=0
files:
  - path: zoo.cfg
    template: |
      dataDir={{ volumes.data.path }}
      initLimit=10
      syncLimit=5
      autopurge.purgeInterval=1
      standaloneEnabled=false
      reconfigEnabled=true
      skipACL=yes
      admin.enableServer=false
      4lw.commands.whitelist=conf
  # New members learn the others from the first one, so they cannot form a quorum of their own.
  - path: servers
    template: |
      {% for p in peers if start != 'join' or p.index in [0, instance.index] -%}
      server.{{ p.index + 1 }}={{ p.address }}:2888:3888:participant;{{ p.address }}:2181
      {% endfor %}
  - {path: zk, content: 'exec java org.apache.zookeeper.ZooKeeperMain -server $ADDRESS "$@"'}
  - {path: conf, content: 'echo conf | socat -t 4 - TCP:$ADDRESS,shut-none'}
  - path: member
    content: |
      all=$(sh conf) server=server.$((HOLDFAST_MEMBER_INDEX + 1))
      version=$(echo "$all" | sed -n s/^version=//p | grep .) || { echo "$all"; exit 1; }
      others=$(echo "$all" | grep '^server\.' | grep -v ^$server= | paste -sd ,)
init: [{command: echo $ID > data/myid && cat servers >> zoo.cfg}]
# The log of a clone has changes of its original's members, so its servers must not replay it to each other.
command: |
  [ $HOLDFAST_DATA != cloned ] || set -- -Dzookeeper.forceSnapshotSync=true
  exec java "$@" org.apache.zookeeper.server.quorum.QuorumPeerMain ./zoo.cfg
members:
  # A new member gets its vote once it has caught up. With `reconfig -add`, the leader would refuse
  # one on the former host of a moved member.
  join: |
    . ./member
    at=$HOLDFAST_MEMBER_ADDRESS
    sh zk reconfig -v $version -members $others,$server=$at:2888:3888:participant\;$at:2181 || exit
    # A member misses a change that commits while it catches up, so give it time before the next.
    for _ in $(seq 20); do ADDRESS=$at:2181 sh conf | grep -q ^$server= && break; sleep 1; done
  leave: . ./member; sh zk reconfig -v $version -members $others
ready: {command: 'sh conf | grep -q ^server.$ID=', failures: 3}
min_ready: 10s
resources: {cpus: 0.5, mem: 512MiB}
ports: {client: 2181, quorum: 2888, vote: 3888}
volumes: [{name: data, size: 1GiB}]
placement: {spread: agent}
