# ZooKeeper from the Debian packages `zookeeper` and `socat`, on three agents, without authentication.
#
#   holdfast service apply -f examples/zookeeper.yaml --wait
#   holdfast task exec zookeeper-0 -- sh zk config
name: zookeeper
role: db
instances: 3
env:
  ID: {template: "{{ instance.index + 1 }}"}
  ADDRESS: {template: "{{ instance.address }}:{{ instance.ports.client }}"}
  CLASSPATH: /usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar:/usr/share/java/commons-cli.jar
  # By default, Java would keep the old address of a moved member for 30 seconds.
  JAVA_TOOL_OPTIONS: -Xmx256m -Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=0
files:
  - path: zoo.cfg
    content: |
      dataDir=data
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
      server.{{ p.index + 1 }}={{ p.address }}:{{ p.ports.quorum }}:{{ p.ports.vote }}:participant;{{ p.address }}:{{ p.ports.client }}
      {% endfor %}
  - {path: zk, content: 'exec java org.apache.zookeeper.ZooKeeperMain -server $ADDRESS "$@"'}
init: [{command: echo $ID > data/myid && cat servers >> zoo.cfg}]
command: [java, org.apache.zookeeper.server.quorum.QuorumPeerMain, ./zoo.cfg]
ready:
  # A new member can be given a vote only once it has caught up. With `reconfig -add`, the leader
  # would refuse one on the former host of a moved member.
  command: |
    me=$(grep ^server.$ID= servers)
    echo conf | socat -t 5 - TCP:$ADDRESS,shut-none > conf
    grep -qxF $me conf && exit
    version=$(grep ^version= conf) &&
      sh zk reconfig -v ${version#*=} -members $me,$(grep '^server\.' conf | grep -v ^server.$ID= | paste -sd ,)
  timeout: 1m
stop:
  command: if [ $HOLDFAST_STOP = remove ] && [ $HOLDFAST_INSTANCES != 0 ]; then sh zk reconfig -remove $ID; fi
stop_grace: 2m
resources: {cpus: 0.5, mem: 512MiB}
ports: {client: any, quorum: any, vote: any}  # on several machines: 2181, 2888 and 3888
volumes: [{name: data, size: 1GiB}]
placement: {spread: agent}
