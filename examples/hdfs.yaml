# HDFS 3.5 with automatic failover, without authentication. Each agent needs Hadoop's `hdfs` on its
# PATH, Java, curl and the user hdfs. If `hdfs` is a link, add HADOOP_HOME to each `env`.
#
#   holdfast service apply -f examples/zookeeper.yaml
#   holdfast service apply -f examples/hdfs.yaml --wait --timeout 10m
#   holdfast task exec datanode-0 -- hdfs dfsadmin -report
name: journalnode
role: db
instances: 3  # the name nodes know them by name, so the number is fixed
replicated: true
user: hdfs
env:
  JAVA_HOME: /usr/lib/jvm/default-java
  HADOOP_CONF_DIR: .
  HADOOP_LOG_DIR: .
  HADOOP_PID_DIR: .
  HADOOP_HEAPSIZE_MAX: {template: "{{ resources.mem // 2 }}"}
  # By default, Java would keep the old address of a moved node for 30 seconds.
  HADOOP_OPTS: -Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=0
files:
  - path: hdfs-site.xml
    template: |
      <configuration>
        <property name="dfs.journalnode.edits.dir" value="{{ volumes.data.path }}/edits"/>
        <property name="dfs.namenode.shared.edits.dir" value="qjournal://{{ peers | join(':8485;', attribute='address') }}:8485/hdfs"/>
        <property name="dfs.journalnode.enable.sync.format" value="true"/>
        <property name="dfs.journalnode.sync.interval" value="10000"/>
      </configuration>
  - {path: log4j.properties, content: "log4j.rootLogger=INFO,e\nlog4j.logger.http.requests=WARN\nlog4j.appender.e=org.apache.log4j.ConsoleAppender\nlog4j.appender.e.target=System.err\nlog4j.appender.e.layout=org.apache.log4j.TTCCLayout"}
  - {path: hadoop-metrics2.properties, content: '*.period=1'}
  # After a start, a node takes no edits until the active name node begins a new segment.
  - path: in-sync
    content: |
      metrics=$(curl -fs "$HOLDFAST_IP:8480/jmx?qry=Hadoop:service=JournalNode,name=Journal-*") || exit
      echo "$metrics" | grep -q '"BatchesWritten" : [1-9]' || ! curl -fsm 2 primary.namenode.holdfast:9870/isActive
init: [{command: '[ $HOLDFAST_DATA != cloned ] || { echo A clone would join the original >&2; exit 1; }'}]
command: exec hdfs journalnode
sidecars:
  - name: roll
    resources: {mem: 256MiB}
    command: while sleep 3; do sh in-sync; [ $? != 1 ] || hdfs dfsadmin -fs hdfs://primary.namenode.holdfast -rollEdits; done
ready: {command: sh in-sync, interval: 2s, failures: 3}
min_ready: 10s
resources: {cpus: 0.25, mem: 512MiB}
ports: {rpc: 8485, http: 8480}
volumes: [{name: data, size: 1GiB}]
placement: {spread: agent}
---
name: namenode
role: db
instances: 2  # the data nodes know them by name, so the number is fixed
replicated: true
user: hdfs
after: [zookeeper, journalnode]
order: serial
env:
  JAVA_HOME: /usr/lib/jvm/default-java
  HADOOP_CONF_DIR: .
  HADOOP_LOG_DIR: .
  HADOOP_PID_DIR: .
  HADOOP_HEAPSIZE_MAX: {template: "{{ resources.mem // 2 }}"}
  HADOOP_OPTS: -Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=0
files:
  - path: core-site.xml
    template: |
      <configuration>
        <property name="fs.defaultFS" value="hdfs://hdfs"/>
        <property name="ha.zookeeper.quorum" value="{{ services.zookeeper | join(':2181,', attribute='address') }}:2181"/>
        <property name="ipc.client.connect.timeout" value="3000"/>
      </configuration>
  - path: hdfs-site.xml
    template: |
      <configuration>
        <property name="dfs.nameservices" value="hdfs"/>
        <property name="dfs.ha.namenodes.hdfs" value="{{ peers | join(',', attribute='name') }}"/>
        <property name="dfs.ha.namenode.id" value="{{ instance.name }}"/>
        {%- for p in peers %}
        <property name="dfs.namenode.rpc-address.hdfs.{{ p.name }}" value="{{ p.address }}:8020"/>
        <property name="dfs.namenode.http-address.hdfs.{{ p.name }}" value="{{ p.address }}:9870"/>
        {%- endfor %}
        <property name="dfs.client.failover.proxy.provider.hdfs" value="org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider"/>
        <property name="dfs.namenode.name.dir" value="file://{{ volumes.data.path }}/name"/>
        <property name="dfs.namenode.shared.edits.dir" value="qjournal://{{ services.journalnode | join(':8485;', attribute='address') }}:8485/hdfs"/>
        <property name="dfs.ha.automatic-failover.enabled" value="true"/>
        <!-- The journal nodes admit only one writer. -->
        <property name="dfs.ha.fencing.methods" value="shell(true)"/>
        <!-- A standby learns the new address of a journal node only when it calls the old one. -->
        <property name="dfs.ha.tail-edits.period" value="2s"/>
        <!-- By default, a write succeeds with one replica, and busy nodes get none. Do not give safe mode a
             lower minimum: a standby then miscounts the blocks of late edits, and never leaves it. -->
        <property name="dfs.namenode.replication.min" value="2"/>
        <property name="dfs.namenode.redundancy.considerLoad" value="false"/>
        <property name="dfs.namenode.replication.work.multiplier.per.iteration" value="10"/>
        <property name="dfs.namenode.replication.max-streams" value="20"/>
        <property name="dfs.namenode.replication.max-streams-hard-limit" value="40"/>
        <property name="dfs.hosts.exclude" value="exclude"/>
        <property name="dfs.namenode.decommission.interval" value="5s"/>
        <property name="dfs.namenode.datanode.registration.ip-hostname-check" value="false"/>
        <!-- A data node is dead after a minute. -->
        <property name="dfs.namenode.heartbeat.recheck-interval" value="15000"/>
        <property name="dfs.namenode.reconstruction.pending.timeout-sec" value="30"/>
        <property name="dfs.namenode.safemode.extension" value="5000"/>
      </configuration>
  - {path: log4j.properties, content: "log4j.rootLogger=INFO,e\nlog4j.logger.http.requests=WARN\nlog4j.appender.e=org.apache.log4j.ConsoleAppender\nlog4j.appender.e.target=System.err\nlog4j.appender.e.layout=org.apache.log4j.TTCCLayout"}
  - {path: exclude, content: ""}
  - {path: safe-mode, content: 'curl -fs "$HOLDFAST_IP:9870/jmx?get=Hadoop:service=NameNode,name=NameNodeInfo::Safemode"'}
init:
  # The format is refused if the journal nodes have data. The check of their edits would fail on the
  # open segments that their restarts leave behind, and the name node looks for gaps when it starts.
  - command: |
      [ $HOLDFAST_DATA != cloned ] || { echo A clone would join the original >&2; exit 1; }
      [ ! -d data/name/current ] || exit 0
      [ $HOLDFAST_START$HOLDFAST_INDEX != bootstrap0 ] || exec hdfs namenode -format -nonInteractive
      hdfs namenode -bootstrapStandby -nonInteractive -skipSharedEditsCheck || { rm -rf data/name; exit 1; }
command: exec hdfs namenode
sidecars:
  - {name: failover, resources: {mem: 256MiB}, command: 'hdfs zkfc -formatZK -nonInteractive; exec hdfs zkfc'}
  # Decommissions the data nodes that are named in /leaving. An address stays excluded until the node
  # counts as dead, or HDFS would count its replicas again and delete others.
  - name: exclude
    command: |
      mkdir -p excluded
      while sleep 3; do
        # Restored data nodes have newer blocks than the metadata, which HDFS deletes only on request.
        if [ $HOLDFAST_DATA = restored ] && sh safe-mode | grep -q 'has reached the threshold.*stamps in future'; then
          hdfs dfsadmin -fs hdfs://$HOLDFAST_IP -safemode forceExit
        fi
        list=$(curl -sm 5 "primary.namenode.holdfast:9870/webhdfs/v1/leaving?op=LISTSTATUS&user.name=hdfs") || continue
        for it in $(echo "$list" | grep -o 'datanode-[0-9]*\.datanode\.holdfast'); do
          getent ahosts $it | awk '/STREAM/ {print "excluded/" $1}' | xargs -r touch
        done
        find excluded -type f -mmin +2 -delete
        ls excluded > exclude
        [ "$(cat exclude)" = "$applied" ] || { hdfs dfsadmin -fs hdfs://$HOLDFAST_IP -refreshNodes && applied=$(cat exclude); }
      done
stop:
  command: |
    curl -fs $HOLDFAST_IP:9870/isActive || exit 0
    timeout 20 hdfs haadmin -failover namenode-$HOLDFAST_INDEX namenode-$((1 - HOLDFAST_INDEX))
stop_grace: 1m
ready:
  command: |
    sh safe-mode | grep -q '"Safemode" : ""'
  failures: 3
primary: {http: {port: http, path: /isActive}}
min_ready: 10s
resources: {cpus: 0.5, mem: 768MiB}
ports: {rpc: 8020, http: 9870, failover: 8019}
volumes: [{name: data, size: 1GiB}]
placement: {spread: agent}
---
# It has no `after`, because a name node is ready only once the data nodes have reported.
name: datanode
role: db
instances: 3
replicated: true
user: hdfs
env:
  JAVA_HOME: /usr/lib/jvm/default-java
  HADOOP_CONF_DIR: .
  HADOOP_LOG_DIR: .
  HADOOP_PID_DIR: .
  HADOOP_HEAPSIZE_MAX: {template: "{{ resources.mem // 2 }}"}
  HADOOP_OPTS: -Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=0
files:
  - {path: core-site.xml, content: '<configuration><property name="fs.defaultFS" value="hdfs://hdfs"/></configuration>'}
  - path: hdfs-site.xml
    template: |
      <configuration>
        <property name="dfs.nameservices" value="hdfs"/>
        <property name="dfs.ha.namenodes.hdfs" value="a,b"/>
        <property name="dfs.namenode.rpc-address.hdfs.a" value="namenode-0.namenode.holdfast:8020"/>
        <property name="dfs.namenode.rpc-address.hdfs.b" value="namenode-1.namenode.holdfast:8020"/>
        <property name="dfs.client.failover.proxy.provider.hdfs" value="org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider"/>
        <property name="dfs.datanode.data.dir" value="file://{{ volumes.data.path }}/blocks"/>
        <property name="dfs.datanode.hostname" value="{{ instance.address }}"/>
        <property name="dfs.datanode.synconclose" value="true"/>
      </configuration>
  - {path: log4j.properties, content: "log4j.rootLogger=INFO,e\nlog4j.logger.http.requests=WARN\nlog4j.appender.e=org.apache.log4j.ConsoleAppender\nlog4j.appender.e.target=System.err\nlog4j.appender.e.layout=org.apache.log4j.TTCCLayout"}
  - {path: reported, content: 'curl -fs "$1:9864/jmx?qry=Hadoop:service=DataNode,name=DataNodeActivity*" | grep -q ''"BlockReportsNumOps" : [1-9]'''}
  - path: member
    content: |
      set -e
      active=primary.namenode.holdfast:9870
      mark() { curl -fsS -X $1 "$active/webhdfs/v1/leaving/$HOLDFAST_MEMBER_ADDRESS?op=$2&user.name=hdfs"; }
      jmx() { curl -fsS "$active/jmx?get=Hadoop:service=NameNode,name=$1::$2" | grep "\"$2\" :"; }
      nodes() { curl -fsS $active/topology | grep -c :9866; }
      has_copies() { curl -fsS "$active/fsck?ugi=hdfs&path=/" | grep -q 'Under-replicated blocks:[[:space:]]*0 '; }
      count() { jmx FSNamesystemState $1 | tr -dc 0-9; }
init:
  - command: |
      [ $HOLDFAST_DATA != cloned ] || { echo A clone would join the original >&2; exit 1; }
      until getent hosts namenode-0.namenode.holdfast namenode-1.namenode.holdfast; do sleep 1; done
command: exec hdfs datanode
members:
  timeout: 24h
  # A node has joined when the one that it replaces is forgotten, and every block has its copies.
  # The name node's counters cannot tell: they lag, and take a scheduled copy for a finished one.
  join: |
    . ./member
    mark DELETE DELETE
    until sh reported $HOLDFAST_MEMBER_ADDRESS &&
      known=$(nodes) && [ $known -le $(getent ahosts all.datanode.holdfast | grep -c STREAM) ] &&
      [ "$(count UnderReplicatedBlocks)" = 0 ] && has_copies; do sleep 2; done
  # A replacement needs no decommission, which could not finish among three nodes.
  leave: |
    . ./member
    [ $HOLDFAST_MEMBER_INDEX -ge $HOLDFAST_INSTANCES ] || exit 0
    mark PUT MKDIRS
    while live=$(jmx NameNodeInfo LiveNodes) || exit; do
      echo "$live" | tr '}' '\n' | grep -F "\"$HOLDFAST_MEMBER_ADDRESS:" | grep -qv '"Decommissioned' || break
      sleep 2
    done
ready: {command: sh reported $HOLDFAST_IP, interval: 2s, failures: 3}
min_ready: 10s
resources: {cpus: 0.25, mem: 512MiB}
ports: {data: 9866, ipc: 9867, http: 9864}
volumes: [{name: data, size: 2GiB}]
placement: {spread: agent}
