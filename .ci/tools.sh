# shellcheck shell=bash
# Installs the tools of the system tests and of CI, as root on Debian. Each function names what it
# installs, and asks first in a terminal. `.ci/lib.sh` sources this file.

# The tools that do not come from Debian. They are outside the checkout, which may be another user's.
tools=/opt/holdfast-test-tools

# require_programs NAME...: fails with the names of those that are not on the PATH.
require_programs() {
  local program missing=()
  for program in "$@"; do
    command -v "$program" >/dev/null || missing+=("$program")
  done
  [ ${#missing[@]} = 0 ] || fail "not found on the PATH: ${missing[*]}"
}

announce() {
  local answer
  echo "To install $*"
  if [ -t 0 ] && [ -z "${CI:-}" ]; then
    read -rp 'Continue? [y/N] ' answer
    [[ $answer == [yY]* ]] || fail "not installed"
  fi
}

# exclusively COMMAND...: runs an installation while no other check runs one. Apt refuses a second
# user, and a half-installed tool must not count as present. The lock is on a directory that every
# user can open.
exclusively() {
  {
    flock 9
    # A server that a package starts must not inherit the lock.
    "$@" 9<&-
  } 9<"${tools%/*}"
}

install_packages() { exclusively add_packages "$@"; }
install_conda() { exclusively add_conda "$@"; }
install_python() { exclusively add_python "$@"; }

# add_packages PACKAGE...: installs the Debian packages that are missing.
add_packages() {
  local package missing=() policy=/usr/sbin/policy-rc.d
  command -v apt-get >/dev/null || fail "apt-get is missing. The tests need Debian's $*"
  for package in "$@"; do
    dpkg-query -W -f '${Status}' "$package" 2>/dev/null | grep -q ' installed$' ||
      missing+=("$package")
  done
  [ ${#missing[@]} != 0 ] || return 0
  announce "from Debian: ${missing[*]}"
  (
    # The tests start their own servers. Without a policy, Debian would start one of each too.
    if [ ! -e $policy ]; then
      trap 'rm $policy' EXIT
      printf '#!/bin/sh\nexit 101\n' | install /dev/stdin $policy
    fi
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends "${missing[@]}"
  )
}

# add_conda SPEC PROGRAM...: installs a package of conda-forge, and puts only these of its
# programs on the PATH, so that its dependencies do not hide the system's.
add_conda() {
  local spec=$1 prefix=$tools/${1//[^a-z0-9.]/-} manager program
  shift
  if [ ! -x "$prefix/bin/$1" ]; then
    manager=$(command -v micromamba || command -v mamba || command -v conda) ||
      fail "the tests need $spec. Put it on the PATH, or micromamba to install it"
    announce "from conda-forge into $tools: $spec"
    HOME=$tools MAMBA_ROOT_PREFIX=$tools/mamba \
      "$manager" create -q -y -p "$prefix" --override-channels -c conda-forge "$spec"
  fi
  mkdir -p "$prefix/exported"
  for program in "$@"; do ln -sf "../bin/$program" "$prefix/exported/"; done
  export PATH=$prefix/exported:$PATH
}

# add_python NAME==VERSION...: installs Python packages into a virtual environment.
add_python() {
  local missing
  if [ ! -x $tools/python/bin/pip3.15 ]; then
    # Tasks run it as other users, who cannot reach an interpreter in the caller's home.
    (add_conda python=3.15 python3.15 && python3.15 -m venv --clear $tools/python)
  fi
  export PATH=$tools/python/bin:$PATH
  mapfile -t missing < <(printf '%s\n' "$@" | grep -vixFf <(pip freeze))
  [ ${#missing[@]} != 0 ] || return 0
  announce "from PyPI into $tools: ${missing[*]}"
  pip install --quiet --disable-pip-version-check --no-cache-dir "${missing[@]}"
}

# Installs what the Python client needs to build and to run.
install_client_libraries() { install_python aiohttp==3.14.5 flit_core==4.2.0; }

# Installs everything that the system tests use besides cargo.
install_test_tools() {
  local base=(bsdutils curl gcc iproute2 jq libc6-dev libnss-wrapper nftables openssl python3)
  local storage=(attr btrfs-progs e2fsprogs libarchive-tools unzip xfsprogs xz-utils zstd)
  local containers=(busybox-static catatonit docker-registry runc skopeo umoci)
  local servers=(etcd-client etcd-server mariadb-server postgresql prometheus redis-server)
  # The PATH that `sudo env` passes on is an ordinary user's.
  export PATH=$PATH:/usr/sbin:/sbin
  install_packages "${base[@]}" "${storage[@]}" "${containers[@]}" "${servers[@]}"
  # Debian 12 has no nextest, and its restic and rclone are too old.
  command -v cargo-nextest >/dev/null || install_conda cargo-nextest cargo-nextest
  [[ $(restic restore --help 2>&1) == *--exclude-xattr* ]] || install_conda 'restic>=0.18' restic
  [[ $(rclone serve s3 --help 2>&1) == *--auth-key* ]] || install_conda 'rclone>=1.65' rclone
  install_python pyyaml==6.0.5
}

# Installs buf and oasdiff, for tests/upgrade/guard.
install_guard_tools() {
  local version=v1.46.0
  local prefix=$tools/oasdiff-$version
  install_packages curl
  install_python buf-bin==1.75.0
  if [ ! -x $prefix/oasdiff ]; then
    require_programs go
    announce "from its Go module into $tools: oasdiff $version"
    # Debian and conda-forge have no build of it. It runs once, so optimizing would not pay.
    CGO_ENABLED=0 GOGC=400 GOBIN=$prefix GOPATH=$tools/go GOCACHE=$tools/go/cache \
      go install -modcacherw -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' \
      github.com/oasdiff/oasdiff@$version
  fi
  export PATH=$prefix:$PATH
}

# Installs what a build needs besides Rust, which neither Debian nor conda-forge has in this version.
install_build_tools() {
  require_programs cargo rustc
  install_packages curl gcc git libc6-dev
}

# Puts a copy of the caller's Rust on the PATH, because other users cannot reach the caller's home.
share_rust() {
  local copy
  copy=$tools/rust-$(rustc --version | cut -d' ' -f2)
  if [ ! -d "$copy" ]; then
    mkdir -p "$copy.new"
    cp -a "$(rustc --print sysroot)"/{bin,lib} "$copy.new"
    mv "$copy.new" "$copy"
  fi
  export PATH=$copy/bin:$PATH
}

# Installs the tools of the system tests and the linters.
install_tools() {
  install_test_tools
  install_conda cargo-deny cargo-deny
  install_packages ansible-core ansible-lint git shellcheck
  require_programs npm
  install_python ruff==0.17.8 mypy==2.5.0
  install_client_libraries
  # A third-party client that cannot run then fails instead of being skipped.
  export REQUIRE_ALL_TESTS=1
}

# Builds etcd from its Go modules, and puts it on the PATH. Debian 12 and conda-forge have only 3.4.
# shellcheck disable=SC2154 # lib.sh sets $scratch.
install_current_etcd() {
  local version=v3.7.5
  local home=$tools/etcd-$version modules=(go.etcd.io/etcd/{server,etcdctl,etcdutl}/v3)
  if [ ! -x "$home/etcd" ]; then
    require_programs go
    announce "from the Go module proxy into $home: etcd"
    # `go install MODULE@VERSION` refuses modules that have replace directives.
    go -C "$scratch" mod init tools
    go -C "$scratch" get "${modules[@]/%/@$version}"
    CGO_ENABLED=0 GOBIN=$home go -C "$scratch" install "${modules[@]}"
    mv "$home/server" "$home/etcd"
  fi
  export PATH=$home:$PATH
}

# Installs cqlsh with Debian's Python, because its driver has no build for Python 3.15.
add_cqlsh() {
  local version=6.2.2
  local home=$tools/cqlsh-$version
  if [ ! -x $home/exported/cqlsh ]; then
    add_packages python3-venv
    announce "from PyPI into $home: cqlsh $version"
    /usr/bin/python3 -m venv $home
    $home/bin/pip install --quiet --disable-pip-version-check --no-cache-dir cqlsh==$version
    mkdir -p $home/exported
    ln -s ../bin/cqlsh $home/exported/
  fi
  export PATH=$home/exported:$PATH
}
