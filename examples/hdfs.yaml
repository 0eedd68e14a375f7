# HDFS with one name node and three data nodes, without authentication. Each agent needs Java, curl
# and Hadoop's `hdfs` on its PATH. A block has three copies, so remove or replace at most two data
# nodes, and then wait until `hdfs fsck /` shows that HDFS has copied their blocks.
#
#   holdfast service apply -f examples/hdfs.yaml --wait --timeout 5m
#   holdfast task exec namenode-0 -- sh -c 'hdfs dfsadmin -fs $FS -report'
name: namenode
role: db
env:
  FS: {template: "hdfs://{{ instance.address }}:{{ instance.ports.rpc }}"}
  HADOOP_OPTS: -Xmx256m
init:
  - command: |
      if [ $HOLDFAST_START = bootstrap ] && [ ! -d data/name/current ]; then
        hdfs namenode -D dfs.namenode.name.dir="file://$HOLDFAST_VOLUME_DATA/name" -format -nonInteractive
      fi
command: >
  exec hdfs namenode -fs $FS -D dfs.namenode.name.dir="file://$HOLDFAST_VOLUME_DATA/name"
  -D dfs.namenode.rpc-bind-host=$HOLDFAST_HOST -D dfs.namenode.http-address=$HOLDFAST_HOST:$PORT_HTTP
  -D dfs.namenode.datanode.registration.ip-hostname-check=false
  -D dfs.namenode.heartbeat.recheck-interval=15000 -D dfs.namenode.safemode.extension=0
ready: {tcp: rpc}
resources: {cpus: 0.5, mem: 768MiB}
ports: {rpc: 8020, http: 9870}
volumes: [{name: data, size: 1GiB}]
---
name: datanode
role: db
instances: 3
after: [namenode]
env:
  FS: {template: "hdfs://{{ services.namenode[0].address }}:{{ services.namenode[0].ports.rpc }}"}
  ADDRESS: {template: "{{ instance.address }}"}
  # By default, Java would keep the old address of a moved name node for 30 seconds.
  HADOOP_OPTS: -Xmx256m -Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=0
command: >
  exec hdfs datanode -fs $FS -D dfs.datanode.data.dir="file://$HOLDFAST_VOLUME_DATA/blocks"
  -D dfs.datanode.hostname=$ADDRESS -D dfs.datanode.address=$HOLDFAST_HOST:$PORT_DATA
  -D dfs.datanode.ipc.address=$HOLDFAST_HOST:$PORT_IPC -D dfs.datanode.http.address=$HOLDFAST_HOST:$PORT_HTTP
  -D dfs.datanode.synconclose=true
ready:
  # It has reported its blocks to the name node.
  command: >
    curl -fs "$HOLDFAST_HOST:$PORT_HTTP/jmx?qry=Hadoop:service=DataNode,name=DataNodeActivity*" |
    grep -q '"BlockReportsNumOps" : [1-9]'
resources: {cpus: 0.5, mem: 512MiB}
ports: {data: 9866, ipc: 9867, http: 9864}
volumes: [{name: data, size: 2GiB}]
placement: {spread: agent}
