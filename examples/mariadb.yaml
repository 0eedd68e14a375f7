# MariaDB from the Debian package `mariadb-server`, on loopback.
#
#   openssl rand -hex 16 | holdfast secret set mariadb-password --role db --from-file -
#   holdfast service apply -f examples/mariadb.yaml --wait
#   holdfast task exec -it mariadb-0 -- sh -c 'mariadb -h 127.0.0.1 -P $PORT_MAIN -u app app'
name: mariadb
role: db
env:
  MYSQL_PWD: {secret: mariadb-password}  # of the user app; MariaDB stores it at the first start
init:
  # The rename keeps an interrupted installation from being taken for a database. The account root
  # can only log in through the socket, which is private to the task's user.
  - command: |
      set -e
      [ -d data/db ] && exit
      rm -rf data/new
      mariadb-install-db --no-defaults --datadir=./data/new --skip-test-db --skip-name-resolve
      /usr/sbin/mariadbd --no-defaults --user="$(id -un)" --datadir="$HOLDFAST_VOLUME_DATA/new" --bootstrap <<SQL
      FLUSH PRIVILEGES;
      CREATE DATABASE app;
      GRANT ALL ON app.* TO app@'127.0.0.1' IDENTIFIED BY '$(printenv MYSQL_PWD | sed "s/['\\]/&&/g")';
      SQL
      mv data/new data/db
command: >
  exec /usr/sbin/mariadbd --no-defaults --user="$(id -un)" --datadir="$HOLDFAST_VOLUME_DATA/db" --socket=mariadb.sock
  --bind-address=127.0.0.1 --port=$PORT_MAIN --skip-name-resolve
health:
  command: mariadb --no-defaults -h 127.0.0.1 -P $PORT_MAIN -u app -e 'DO 1'
resources: {cpus: 1, mem: 512MiB}
ports: [main]
volumes: [{name: data, size: 1GiB}]
