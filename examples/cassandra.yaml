# Cassandra 5 on three agents, which need its package: `cassandra`, `nodetool`, `cqlsh` and the user cassandra.
# Disable the server that the package starts, which holds port 7199. The service needs at least two instances.
# Traffic between the nodes is not authenticated, so keep its port on a private network.
#
#   openssl rand -hex 16 | holdfast secret set cassandra-password --role db --from-file -
#   echo admin $(openssl rand -hex 16) | holdfast secret set cassandra-jmx --role db --from-file -
#   holdfast service apply -f examples/cassandra.yaml --wait --timeout 10m
#   holdfast task exec cassandra-0 -- sh nt status
#   cqlsh -u cassandra cassandra.holdfast
name: cassandra
role: db
instances: 3
replicated: true
user: cassandra
order: serial  # nodes must join one at a time
env:
  PASSWORD: {secret: cassandra-password}  # of the role cassandra; it is stored at the first start
  OTHERS: {template: "{% for p in peers if p.index != instance.index %}{{ p.address }},{% endfor %}"}
  MAX_HEAP_SIZE: {template: "{{ resources.mem // 2 }}M"}
  MAX_DIRECT_MEMORY_SIZE: {template: "{{ resources.mem // 4 }}M"}
  CASSANDRA_LOG_DIR: .
  LOCAL_JMX: no
files:
  - path: cassandra.yaml
    template: |
      cluster_name: {{ service.name }}  # a clone has another, so Cassandra refuses to start it
      data_file_directories: [{{ volumes.data.path }}/tables]
      hints_directory: {{ volumes.data.path }}/hints
      saved_caches_directory: {{ volumes.data.path }}/caches
      commitlog_directory: {{ volumes.log.path }}/segments
      commitlog_total_space: {{ volumes.log.size // 2 }}MiB
      commitlog_sync: batch  # a loss of power everywhere loses no write
      partitioner: org.apache.cassandra.dht.Murmur3Partitioner
      endpoint_snitch: GossipingPropertyFileSnitch
      authenticator: PasswordAuthenticator
      authorizer: CassandraAuthorizer
      num_tokens: 16
      default_keyspace_rf: 3
      start_native_transport: false  # see the sidecar
  - {path: rack, template: "dc={{ instance.region | default('dc1') }}\nrack={{ instance.zone | default('rack1') }}\n"}
  - {path: jmx.password, secret: cassandra-jmx}
  - {path: nt, content: 'exec nodetool -u admin -pwf jmx.password "$@"'}
  - {path: ips, content: "getent ahosts $1 | awk '/STREAM/ {print $1}' | grep ."}
  # Roles need a quorum, so the last node of a new cluster replaces the default password.
  - path: password
    content: |
      [ $HOLDFAST_START-$HOLDFAST_DATA-$HOLDFAST_INDEX = bootstrap-empty-$((HOLDFAST_INSTANCES - 1)) ] || exit 0
      login=$(mktemp) && trap 'rm $login' EXIT
      printf '[PlainTextAuthProvider]\nusername = cassandra\npassword = %s\n' "$PASSWORD" > $login
      until HOME=. cqlsh ${OTHERS%%,*} --credentials $login -e 'SHOW HOST'; do
        printf "ALTER ROLE cassandra WITH PASSWORD = '%s';\n" "$(printenv PASSWORD | sed "s/'/''/g")" |
          HOME=. cqlsh ${OTHERS%%,*} -u cassandra -p cassandra || sleep 2
      done
init:
  # A node that has left the ring cannot return on its data. data/joined has its host id.
  - command: |
      [ $HOLDFAST_START-$HOLDFAST_DATA = join-kept ] && [ -e data/joined ] || exit 0
      sh nt -h $HOLDFAST_SERVICE.holdfast status > ring || exit
      grep -qFf data/joined ring || { rm -rf data/tables data/hints data/caches log/segments && rm data/joined; }
  # A node keeps its rack when it moves. One that is its own seed would not copy its data from the
  # others, and could found a cluster, so only the first node and those that have joined are.
  - command: |
      [ -s data/rack ] || cp rack data/rack
      if [ -e data/joined ] || [ $HOLDFAST_START$HOLDFAST_INDEX = bootstrap0 ]; then OTHERS=$OTHERS$HOLDFAST_IP; fi
      printf '%s_address: "%s"\n' listen ${HOLDFAST_IP:?} rpc $HOLDFAST_IP >> cassandra.yaml
      echo "seed_provider: [{class_name: org.apache.cassandra.locator.SimpleSeedProvider, parameters: [seeds: '$OTHERS']}]" >> cassandra.yaml
command: |
  export JVM_EXTRA_OPTS="-Dcassandra.config=file://$PWD/cassandra.yaml -Dcassandra-rackdc.properties=file://$PWD/data/rack
    -Dcassandra.storagedir=$HOLDFAST_VOLUME_DATA -Djava.rmi.server.hostname=$HOLDFAST_IP
    -Dcom.sun.management.jmxremote.password.file=$PWD/jmx.password"
  exec cassandra -f
sidecars:
  # A node takes clients, and so is ready, only when no other counts it as down. After a move to the
  # former address of another node, that takes a minute.
  - name: admit
    resources: {mem: 256MiB}
    command: |
      until_up() { until sh nt -h $1 status > view && grep -qF "UN  $me " view; do [ $1 != $me ] && [ ! -s view ] && return; sleep 2; done; }
      me=$HOLDFAST_IP all=$(sh ips all.$HOLDFAST_SERVICE.holdfast) || exit
      for it in $me $(echo "$all" | grep -vxF $me); do until_up $it; done
      sh nt info | sed -n 's/^ID *: //p' | grep . > data/id && sync data/id && mv data/id data/joined && sync data || exit
      sh password || exit
      until sh nt enablebinary; do sleep 2; done
      exec sleep infinity
stop: {command: sh nt drain}
stop_grace: 5m
members:
  timeout: 24h
  # The others drop what they have handed over, or rows that are deleted later could return.
  join: |
    set -e
    ip=${HOLDFAST_MEMBER_IP:?}
    until sh nt status > ring && grep -qF "UN  $ip " ring; do sleep 10; done
    for it in $(awk -v ip=$ip '/^UN/ && $2 != ip {print $2}' ring); do sh nt -h $it cleanup; done
  # A live node hands its data over, and that of a dead one is copied from the other replicas. Such
  # a replica may lack a write, so all are repaired.
  leave: |
    set -e
    sh nt status > ring
    [ "$HOLDFAST_MEMBER_HOST" ] || exit 0  # it was never placed
    ip=${HOLDFAST_MEMBER_IP:?}
    set -- $(grep -F " $ip " ring | awk '{print $1, $(NF - 1)}')
    case $1 in
      U*) sh nt -h $ip decommission --force ;;
      D*) sh nt removenode $2 ;;
    esac
    sh nt status > ring
    for it in $(awk -v ip=$ip '/^UN/ && $2 != ip {print $2}' ring); do sh nt -h $it repair --full -pr; done
ready: {tcp: cql, failures: 3}
min_ready: 10s
resources: {cpus: 0.5, mem: 2GiB}
ports: {cql: 9042, peer: 7000, jmx: 7199}
volumes: [{name: data, size: 2GiB}, {name: log, size: 512MiB}]
placement: {spread: agent}
