# etcd from the Debian packages `etcd-server` and `etcd-client`, without authentication.
#
#   holdfast service apply -f examples/etcd.yaml --wait
#   holdfast task exec etcd-0 -- etcdctl member list
name: etcd
role: db
instances: 3
env:
  LISTEN: 127.0.0.1  # on several machines, use 0.0.0.0 and enable placement below
  PEER_URL: {template: "http://{{ instance.address }}:{{ instance.ports.peer }}"}
  ETCD_ADVERTISE_CLIENT_URLS: {template: "http://{{ instance.address }}:{{ instance.ports.client }}"}
  ETCD_INITIAL_CLUSTER_STATE: {template: "{{ 'new' if start == 'bootstrap' else 'existing' }}"}
  ETCDCTL_ENDPOINTS:
    template: "{% for p in peers %}{{ '' if loop.first else ',' }}{{ p.address }}:{{ p.ports.client }}{% endfor %}"
files:
  - path: members
    template: "{% for p in peers %}{{ p.name }}=http://{{ p.address }}:{{ p.ports.peer }}\n{% endfor %}"
  - path: membership.sh
    content: |
      # etcd refuses a change of members for some seconds after the previous one.
      listed() { until etcdctl member list > list; do sleep 1; done; grep -F " $1," list; }
      leave() { while me=$(listed $HOLDFAST_INSTANCE); do etcdctl member remove ${me%%,*} || sleep 1; done; }
init:
  - name: join
    command: |
      case $HOLDFAST_START in bootstrap | restart) exit; esac
      . ./membership.sh
      [ -d data/etcd/member/wal ] || leave
      until listed $PEER_URL; do
        rm -rf data/etcd  # etcd never accepts the data of a removed member again
        etcdctl member add $HOLDFAST_INSTANCE --peer-urls $PEER_URL || sleep 1
      done
      awk -F ', ' '{print ($4 == ENVIRON["PEER_URL"] ? ENVIRON["HOLDFAST_INSTANCE"] : $1) "=" $4}' list > members
command: >
  exec etcd --name $HOLDFAST_INSTANCE --data-dir data/etcd --pre-vote
  --listen-peer-urls http://$LISTEN:$PORT_PEER --listen-client-urls http://$LISTEN:$PORT_CLIENT
  --initial-advertise-peer-urls $PEER_URL --initial-cluster $(paste -sd , members)
stop:
  command: if [ $HOLDFAST_STOP = remove ] && [ $HOLDFAST_INSTANCES != 0 ]; then . ./membership.sh; leave; fi
ready: {http: {port: client, path: /health}}
resources: {cpus: 0.5, mem: 256MiB}
ports: {client: any, peer: any}  # on several machines: 2379 and 2380
volumes: [{name: data, size: 1GiB}]
# placement: {spread: agent}
