# etcd 3.4 or later on three agents, without authentication. They need the Debian packages `etcd-server`
# and `etcd-client`, or `etcd`, `etcdctl` and `etcdutl` on their PATH.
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
        bootstrap-*-0) rm -rf data/new && $(command -v etcdutl || echo etcdctl) snapshot restore \
          data/etcd/member/snap/db --skip-hash-check --data-dir data/new \
          --name $HOLDFAST_INSTANCE --initial-cluster $(head -1 peers) --initial-advertise-peer-urls $PEER \
          --initial-cluster-token $(date +%s) && rm -rf data/etcd && mv data/new data/etcd; exit
      esac
      until etcdctl member list > known && me=$(grep -F " $PEER," known); do
        if [ $HOLDFAST_START = bootstrap ]; then etcdctl member add $HOLDFAST_INSTANCE --learner --peer-urls $PEER
        elif [ ! -s known ] && [ -d data/etcd/member/wal ]; then exit; fi  # the others may need its vote
        sleep 1
      done
      case $me in *unstarted*) rm -rf data/etcd; esac
      awk -F ', ' -v me=$PEER '{print ($4 == me ? ENVIRON["HOLDFAST_INSTANCE"] : $1) "=" $4}' known > peers
command: |
  case ${HOLDFAST_IP:?} in *:*) ip="[$HOLDFAST_IP]" ;; *) ip=$HOLDFAST_IP; esac
  [ $HOLDFAST_START = bootstrap ] && [ ! -s known ] && state=new || state=existing
  exec etcd --name $HOLDFAST_INSTANCE --data-dir $HOLDFAST_VOLUME_DATA/etcd --pre-vote --initial-cluster-state $state \
    --listen-peer-urls http://$ip:$PORT_PEER --initial-advertise-peer-urls $PEER \
    --listen-client-urls http://$ip:$PORT_CLIENT --advertise-client-urls $CLIENT --initial-cluster $(paste -sd , peers)
sidecars:
  # A new member is a learner until it has caught up, so that the quorum never depends on its start.
  - name: promote
    command: |
      until me=$(etcdctl member list | grep -F " $PEER,") &&
        { [ "${me##* }" = false ] || etcdctl member promote ${me%%,*}; }; do sleep 1; done
      exec sleep infinity
members:
  join: |
    export ETCDCTL_ENDPOINTS=$CLIENT  # a learner would refuse these requests
    url=http://$HOLDFAST_MEMBER_ADDRESS:$HOLDFAST_MEMBER_PORT_PEER
    etcdctl member list | grep -F " $url," || etcdctl member add $HOLDFAST_MEMBER --learner --peer-urls $url || exit
    until etcdctl member list | grep -F " $url," | grep -q 'false$'; do sleep 1; done
  # A member that has never started has no name.
  leave: |
    export ETCDCTL_ENDPOINTS=$CLIENT
    all=$(etcdctl member list) || exit
    it=$(echo "$all" | grep -F -e " $HOLDFAST_MEMBER," -e ", , http://$HOLDFAST_MEMBER_ADDRESS:$HOLDFAST_MEMBER_PORT_PEER,") || exit 0
    etcdctl member remove ${it%%,*}
ready: {http: {port: client, path: /health}, failures: 3}
min_ready: 10s
resources: {cpus: 0.5, mem: 256MiB}
ports: {client: any, peer: any}  # if the agents offer them: {client: 2379, peer: 2380}
volumes: [{name: data, size: 1GiB}]
placement: {spread: agent}
