# MySQL 9 Group Replication on three agents, which need `mysqld` and `mysql` on their PATH, and the user mysql.
# Disable the server that a package starts, which holds port 3306. If AppArmor confines `mysqld` to
# /var/lib/mysql, allow it /run/holdfast-volumes, /tmp and the agent's work directory.
#
#   openssl rand -hex 16 | holdfast secret set mysql-password --role db --from-file -
#   openssl rand -hex 16 | holdfast secret set mysql-peer-password --role db --from-file -
#   holdfast service apply -f examples/mysql.yaml --wait --timeout 5m
#   holdfast task exec -it mysql-0 -- sh sql
#   mysql -h primary.mysql.holdfast -u app -p app
name: mysql
role: db
instances: 3
replicated: true
user: mysql
env:
  # MySQL stores the passwords at the first start. Before you change a secret, run ALTER USER with
  # RETAIN CURRENT PASSWORD, because each member logs in with the old one until it restarts.
  APP_PASSWORD: {secret: mysql-password}
  PEER_PASSWORD: {secret: mysql-peer-password}
files:
  - path: my.cnf
    template: |
      [mysqld]
      report_host = {{ instance.address }}
      server_id = {{ instance.index + 1 }}
      socket = mysql.sock
      pid_file = mysql.pid
      relay_log = relay
      mysqlx = OFF
      skip_name_resolve
      gtid_mode = ON
      enforce_gtid_consistency = ON
      innodb_buffer_pool_size = {{ resources.mem // 4 }}M
      plugin_load_add = group_replication.so;mysql_clone.so
      loose_group_replication_group_name = 0d9f5c1e-7a34-4b8e-9c62-3f1a8e5d7b40
      loose_group_replication_local_address = {{ instance.address }}:3306
      loose_group_replication_communication_stack = MYSQL
      loose_group_replication_ssl_mode = REQUIRED
      loose_group_replication_recovery_use_ssl = ON
      loose_group_replication_message_cache_size = 128M
      # The sidecar decides when to join, also after a member has lost its quorum.
      loose_group_replication_start_on_boot = OFF
      loose_group_replication_autorejoin_tries = 0
      loose_group_replication_unreachable_majority_timeout = 10
  - {path: sql, content: 'exec mysql --no-defaults -S data/db/mysql.sock -u root "$@"'}
  # The checks log in as an application does, because MySQL admits root when it refuses others.
  - {path: app, content: 'MYSQL_PWD=$APP_PASSWORD exec mysql --no-defaults -h $HOLDFAST_IP -u app app -Nse "$1"'}
  - {path: quote, content: 'printenv $1 | sed "s/[''\\]/&&/g"'}
  # Prints PRIMARY or SECONDARY if a member is online and reaches a majority.
  - path: role.sql
    content: |
      SELECT MAX(IF(member_id = @@server_uuid AND member_state = 'ONLINE', member_role, NULL))
      FROM performance_schema.replication_group_members HAVING AVG(member_state != 'UNREACHABLE') > 0.5;
  - path: group
    content: |
      peer() { MYSQL_PWD=$PEER_PASSWORD timeout 5 mysql --no-defaults -h $1 -u peer -Nrse "$2"; }
      start() {
        sh sql <<SQL
      STOP GROUP_REPLICATION;
      SET GLOBAL group_replication_group_seeds = '$1', GLOBAL group_replication_bootstrap_group = '$1' = '';
      START GROUP_REPLICATION USER = 'peer', PASSWORD = '$(sh quote PEER_PASSWORD)';
      SQL
        sh sql -e 'SET GLOBAL group_replication_bootstrap_group = OFF'
      }
      # Two members that join at once can stall the group. So each holds a lock on the primary until it
      # has caught up, but for at most a minute, in case it is slow or its host dies.
      join() {
        seed=$(peer $1 'SELECT @@report_host') || return
        [ -p locked ] || mkfifo locked
        # shellcheck disable=SC2094  # the named pipe returns the answer while the session stays open
        {
          echo "SET wait_timeout = 60; SELECT GET_LOCK('join', 3);"
          [ "$(head -1 locked)" = 1 ] || exit
          start $seed:3306 >&2
          while sh sql -e "$state" | grep -q RECOVERING; do sleep 1; done
        } | MYSQL_PWD=$PEER_PASSWORD timeout 60 mysql --no-defaults --connect-timeout=5 -h $1 -u peer -Ns --unbuffered > locked
      }
      state="SELECT member_state FROM performance_schema.replication_group_members WHERE member_id = @@server_uuid"
      idle="NOT EXISTS (SELECT 1 FROM performance_schema.replication_group_members WHERE member_state NOT IN ('OFFLINE', 'ERROR'))"
      has="CONCAT_WS(',', @@gtid_executed, (SELECT received_transaction_set
        FROM performance_schema.replication_connection_status WHERE channel_name = 'group_replication_applier'))"
      case $(sh sql -Nse "SELECT CASE WHEN $idle THEN 'idle' WHEN @@offline_mode AND ($state) = 'ONLINE' THEN 'rejoined'
        WHEN @@gtid_executed = '' AND NOT @@read_only THEN 'new' END") in
        # MySQL sets this mode when a member drops out of the group, and never clears it.
        rejoined) exec sh sql -e 'SET GLOBAL offline_mode = OFF' ;;
        new) exec sh sql -e 'CREATE DATABASE app' ;;
        idle) own=$(sh sql -Nrse "SELECT $has") || exit ;;
        *) exit
      esac
      all=$(getent ahosts all.$HOLDFAST_SERVICE.holdfast | awk '/STREAM/ {print $1}' | grep .) || exit
      for it in $all; do
        peer $it "$(cat role.sql)" | grep -qx PRIMARY && { join $it; exit; }
      done
      # If all are idle, the first member that has the transactions of all the others founds the group.
      # So all must answer, and only a new service may be without any.
      [ "${own#,}" ] || [ $HOLDFAST_START$HOLDFAST_INDEX = bootstrap0 ] || exit
      for it in $all; do
        test="GTID_SUBSET($has, '$own') AND (@@server_id > $HOLDFAST_INDEX OR NOT GTID_SUBSET('$own', $has))"
        [ "$(peer $it "SELECT $idle AND $test")" = 1 ] || exit
      done
      start ''
init:
  - command: |
      set -e
      [ ! -d data/db ] || exec rm -f data/db/mysql.sock.lock
      rm -rf data/new
      users=$(mktemp) && trap 'rm $users' EXIT
      cat > $users <<SQL
      CREATE USER app IDENTIFIED BY '$(sh quote APP_PASSWORD)', peer IDENTIFIED BY '$(sh quote PEER_PASSWORD)';
      GRANT ALL ON app.* TO app;
      GRANT REPLICATION SLAVE, CONNECTION_ADMIN, BACKUP_ADMIN, GROUP_REPLICATION_STREAM ON *.* TO peer;
      GRANT SELECT ON performance_schema.* TO peer;
      SQL
      mysqld --no-defaults --datadir=$HOLDFAST_VOLUME_DATA/new --skip-log-bin --initialize-insecure --init-file=$users
      mv data/new data/db
command: exec mysqld --defaults-file=$PWD/my.cnf --datadir=$HOLDFAST_VOLUME_DATA/db --bind-address=${HOLDFAST_IP:?} --super-read-only
sidecars: [{name: group, command: while sleep 1; do sh group; done}]
ready: {command: sh sql < role.sql | grep -qx '.*ARY' && sh app 'DO 1', interval: 2s, failures: 3}
primary: {command: sh sql < role.sql | grep -qx PRIMARY && sh app 'SELECT @@read_only' | grep -qx 0}
min_ready: 10s
stop_grace: 2m
resources: {cpus: 0.5, mem: 1GiB}
ports: {sql: 3306}
volumes: [{name: data, size: 2GiB}]
placement: {spread: agent}
