# PostgreSQL under Patroni from the Debian packages `postgresql`, `patroni`, `python3-etcd` and
# `curl`, on three agents. Replication is synchronous, so a failover loses no commit.
#
#   openssl rand -hex 16 | holdfast secret set patroni-password --role db --from-file -
#   holdfast service apply -f examples/etcd.yaml
#   holdfast service apply -f examples/patroni.yaml --wait --timeout 5m
#   holdfast task exec patroni-0 -- patronictl -c patroni.yml list
#   psql -h primary.patroni.holdfast -U postgres
name: patroni
role: db
instances: 3
replicated: true
user: postgres
after: [etcd]
env:
  # PostgreSQL stores the password at the first start. Run ALTER ROLE before you change the secret.
  PATRONI_SUPERUSER_PASSWORD: {secret: patroni-password}
  PATRONI_REPLICATION_PASSWORD: {secret: patroni-password}
  PATRONI_RESTAPI_PASSWORD: {secret: patroni-password}
  PATRONI_RESTAPI_USERNAME: patroni
  PATRONI_SUPERUSER_USERNAME: postgres
  PATRONI_REPLICATION_USERNAME: standby
files:
  - path: patroni.yml
    template: |
      scope: {{ service.name }}
      name: {{ instance.name }}
      etcd3:
        hosts: [{% for p in services.etcd %}"{{ p.address }}:{{ p.ports.client }}", {% endfor %}]
      restapi:
        connect_address: {{ instance.address }}:{{ instance.ports.api }}
      bootstrap:
        initdb: [data-checksums, encoding: UTF8]
        dcs: {loop_wait: 2, synchronous_mode: true, synchronous_mode_strict: true}
      postgresql:
        connect_address: {{ instance.address }}:{{ instance.ports.sql }}
        data_dir: {{ volumes.data.path }}/db
        use_pg_rewind: true
        basebackup: [checkpoint: fast]
        parameters: {unix_socket_directories: ""}
        pg_hba: ["host all,replication all all scram-sha-256"]
  - {path: members, template: "{{ peers | join(' ', attribute='address') }}"}
  - path: api
    content: |
      case $HOLDFAST_IP in *:*) ip="[$HOLDFAST_IP]" ;; *) ip=$HOLDFAST_IP; esac
      exec curl -fsS -o /dev/null $ip:$PORT_API/$1
  # The checks also log in, because Patroni's pass while PostgreSQL refuses new connections.
  - {path: sql, content: 'PGPASSWORD=$PATRONI_SUPERUSER_PASSWORD exec psql -XwAt -h $HOLDFAST_IP -p $PORT_SQL -U postgres -c "$1"'}
init:
  # After a restore or clone, the first member leads on its data. The others must not start before
  # it does, or they would found an empty cluster.
  - command: |
      case $HOLDFAST_START-$HOLDFAST_DATA in bootstrap-restored | bootstrap-cloned) ;; *) exit; esac
      if [ $HOLDFAST_INDEX = 0 ]; then
        rm -f data/db/postmaster.pid data/db/standby.signal
        printf '%s\nYes I am aware\n' $HOLDFAST_SERVICE | patronictl -c patroni.yml remove $HOLDFAST_SERVICE
      else
        until for it in $(cat members); do curl -fsm 2 $it:$PORT_API/primary && break; done; do sleep 1; done
        rm -rf data/db
      fi
command: |
  export PATRONI_RESTAPI_LISTEN=${HOLDFAST_IP:?}:$PORT_API PATRONI_POSTGRESQL_LISTEN=$HOLDFAST_IP:$PORT_SQL
  PATH=$PATH:$(pg_config --bindir) PATRONI_POSTGRESQL_PGPASS=$(mktemp) exec patroni patroni.yml
stop:
  # A primary that leaves for good waits until a standby has all its commits and has taken over.
  command: |
    while [ $HOLDFAST_STOP = remove ] && [ $HOLDFAST_INSTANCES != 0 ] && sh api primary; do
      patronictl -c patroni.yml switchover --force
    done
stop_grace: 2m
ready: {command: sh api readiness && sh sql '', failures: 3}
min_ready: 10s
primary:
  # During a change of the password, the primary keeps its name for the applications that have the new one.
  command: sh api primary && sh sql 'SHOW transaction_read_only' 2>&1 | grep -qE '^off$|password authentication failed'
resources: {cpus: 0.5, mem: 512MiB}
ports: {sql: 5432, api: 8008}
volumes: [{name: data, size: 1GiB}]
placement: {spread: agent}
