# etcd from the Debian packages `etcd-server` and `etcd-client`, on three agents, without authentication.
#
#   holdfast service apply -f examples/etcd.yaml --wait
#   holdfast task exec etcd-0 -- etcdctl member list
name: etcd
role: db
instances: 3
replicated: true
env:
  PEER: {template: "http://{{ instance.address }}:{{ instance.ports.peer }}"}
  CLIENT: {template: "http://{{ instance.address }}:{{ instance.ports.client }}"}
  ETCDCTL_ENDPOINTS: {template: "{% for p in peers %}{{ '' if loop.first else ',' }}{{ p.address }}:{{ p.ports.client }}{% endfor %}"}
files: [{path: peers, template: "{% for p in peers %}{{ p.name }}=http://{{ p.address }}:{{ p.ports.peer }}\n{% endfor %}"}]
init:
  # New members wait to be added, and etcd never accepts the data of a removed one again. After a
  # restore or clone, the first member founds a new cluster on its data, and the others copy it.
  - command: |
      case $HOLDFAST_START-$HOLDFAST_DATA-$HOLDFAST_INDEX in
        restart-*) me=$(etcdctl --command-timeout 1s member list | grep -F " $HOLDFAST_INSTANCE," | grep -vF " $PEER,") || exit 0
          exec etcdctl member update ${me%%,*} --peer-urls $PEER ;;  # a move has changed its address or port
        bootstrap-empty-* | bootstrap-kept-*) exit ;;
        bootstrap-*-0) rm -rf data/new && etcdctl snapshot restore data/etcd/member/snap/db --skip-hash-check --data-dir data/new \
          --name $HOLDFAST_INSTANCE --initial-cluster $(head -1 peers) --initial-advertise-peer-urls $PEER \
          --initial-cluster-token $(date +%s) && rm -rf data/etcd && mv data/new data/etcd; exit
      esac
      until etcdctl member list > list && me=$(grep -F " $PEER," list); do
        if [ $HOLDFAST_START = bootstrap ]; then etcdctl member add $HOLDFAST_INSTANCE --peer-urls $PEER
        elif [ ! -s list ] && [ -d data/etcd/member/wal ]; then exit; fi  # the others may need its vote
        sleep 1
      done
      case $me in *unstarted*) rm -rf data/etcd; esac
      awk -F ', ' -v me=$PEER '{print ($4 == me ? ENVIRON["HOLDFAST_INSTANCE"] : $1) "=" $4}' list > peers
command: |
  ip=$(getent ahosts $HOLDFAST_HOST | awk '{print $1 ~ /:/ ? "[" $1 "]" : $1; exit}')
  [ $HOLDFAST_START = bootstrap ] && [ ! -s list ] && state=new || state=existing
  exec etcd --name $HOLDFAST_INSTANCE --data-dir $HOLDFAST_VOLUME_DATA/etcd --pre-vote --initial-cluster-state $state \
    --listen-peer-urls http://$ip:$PORT_PEER --initial-advertise-peer-urls $PEER \
    --listen-client-urls http://$ip:$PORT_CLIENT --advertise-client-urls $CLIENT --initial-cluster $(paste -sd , peers)
members:
  join: |
    url=http://$HOLDFAST_MEMBER_ADDRESS:$HOLDFAST_MEMBER_PORT_PEER
    etcdctl member list | grep -F " $url," || etcdctl member add $HOLDFAST_MEMBER --peer-urls $url
  leave: |
    all=$(etcdctl member list) || exit
    it=$(echo "$all" | grep -F -e " $HOLDFAST_MEMBER," -e "//$HOLDFAST_MEMBER_ADDRESS:$HOLDFAST_MEMBER_PORT_PEER,") || exit 0
    etcdctl member remove ${it%%,*}
ready: {http: {port: client, path: /health}, failures: 3}
min_ready: 10s
resources: {cpus: 0.5, mem: 256MiB}
ports: {client: any, peer: any}  # if the agents offer them: {client: 2379, peer: 2380}
volumes: [{name: data, size: 1GiB}]
placement: {spread: agent}
