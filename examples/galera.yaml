# MariaDB Galera from the Debian packages `mariadb-server`, `galera-4` and `rsync`, on three agents.
# Replication is not authenticated, so keep its ports on a private network.
#
#   openssl rand -hex 16 | holdfast secret set galera-password --role db --from-file -
#   holdfast service apply -f examples/galera.yaml --wait --timeout 5m
#   holdfast task exec -it galera-0 -- mariadb --defaults-file=my.cnf app
name: galera
role: db
instances: 3
replicated: true
user: mysql
order: serial  # only the member that stopped last may start the cluster again
env:
  MYSQL_PWD: {secret: galera-password}  # of the user app; MariaDB stores it at the first start
files:
  - path: my.cnf
    template: |
      [client]
      host = @IP@
      port = {{ instance.ports.sql }}
      user = app
      [mysqld]
      bind_address = @IP@
      port = {{ instance.ports.sql }}
      datadir = {{ volumes.data.path }}/db
      socket = mariadb.sock
      skip_name_resolve
      binlog_format = ROW
      innodb_autoinc_lock_mode = 2
      wsrep_on = ON
      wsrep_provider = /usr/lib/galera/libgalera_smm.so
      wsrep_cluster_address = gcomm://{% for p in peers %}{{ '' if loop.first else ',' }}{{ p.address }}:{{ p.ports.group }}{% endfor %}
      wsrep_node_name = {{ instance.name }}
      wsrep_node_address = @IP@:{{ instance.ports.group }}
      wsrep_sst_receive_address = @IP@:{{ instance.ports.sst }}
      wsrep_provider_options = "gmcast.listen_addr=tcp://@IP@:{{ instance.ports.group }};ist.recv_addr=@IP@:{{ instance.ports.ist }}"
init:
  - command: sed -i "s/@IP@/${HOLDFAST_IP:?}/g" my.cnf
  # After a restore or clone, the first member founds the cluster on its data, and the others copy it.
  - command: |
      case $HOLDFAST_START-$HOLDFAST_DATA in bootstrap-restored | bootstrap-cloned) ;; *) exit; esac
      [ $HOLDFAST_INDEX = 0 ] || exec rm -rf data/db
      rm -f data/db/gvwstate.dat
      sed -i 's/safe_to_bootstrap: 0/safe_to_bootstrap: 1/' data/db/grastate.dat
  # The first member creates the database, and the others copy it.
  - command: |
      set -e
      if [ $HOLDFAST_START$HOLDFAST_INDEX != bootstrap0 ] || [ -d data/db ]; then exec mkdir -p data/db; fi
      rm -rf data/new
      mariadb-install-db --no-defaults --datadir=./data/new --skip-test-db --skip-name-resolve
      /usr/sbin/mariadbd --no-defaults --datadir="$HOLDFAST_VOLUME_DATA/new" --bootstrap <<SQL
      FLUSH PRIVILEGES;
      CREATE DATABASE app;
      GRANT ALL ON app.* TO app IDENTIFIED BY '$(printenv MYSQL_PWD | sed "s/['\\]/&&/g")';
      SQL
      mv data/new data/db
command: |
  set -- --defaults-file="$PWD/my.cnf"
  if grep -qs 'seqno: *-1' data/db/grastate.dat; then position=$(galera_recovery "$@"); fi
  if [ $HOLDFAST_START$HOLDFAST_INDEX = bootstrap0 ] || grep -qs 'safe_to_bootstrap: 1' data/db/grastate.dat; then
    first=--wsrep-new-cluster
  fi
  exec /usr/sbin/mariadbd "$@" $position $first
stop:
  # A scale-down ignores min_ready, and Galera can lose its quorum if members leave in quick succession.
  command: if [ $HOLDFAST_STOP = remove ] && [ $HOLDFAST_INSTANCES != 0 ]; then sleep 10; fi
ready:
  # A member that refuses queries still answers SHOW, but not BEGIN.
  command: mariadb --defaults-file=my.cnf app -e "BEGIN; SHOW STATUS LIKE 'wsrep_local_state_comment'" | grep -q Synced
  failures: 3
min_ready: 10s
resources: {cpus: 0.5, mem: 768MiB}
ports: {sql: 3306, group: 4567, ist: 4568, sst: 4444}
volumes: [{name: data, size: 1GiB}]
placement: {spread: agent}
