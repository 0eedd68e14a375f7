#!/usr/bin/env bash
# install.sh DIR: installs Spark 3 (Spark 4 has no Mesos support) as DIR/pyspark, and builds
# DIR/libmesos.so from Mesos' unmodified C++ scheduler driver and jni.cpp. Downloads are kept.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
mkdir -p "$1"
cd "$1"

[ -d pyspark ] || python3 -m pip install --quiet --no-deps --no-compile --target . pyspark==3.5.10

if [ ! -f _scheduler.so ]; then
  # The driver is the extension module in a binary archive for Python 2. pip unpacks the archive
  # and then fails, because it is not a source package. A later pip than Debian's rejects its version.
  mkdir -p unpacked
  TMPDIR=$PWD/unpacked /usr/bin/python3 -m pip download --no-deps --no-clean \
    mesos-scheduler===1.11.0.linux-x86_64 >pip.log 2>&1 || true
  find unpacked -name _scheduler.so -exec mv {} . ';'
  rm -r unpacked
  [ -f _scheduler.so ] || { cat pip.log >&2; exit 1; }
fi

# The module refers to Python 2 and to outdated libraries, which a scheduler without TLS never
# calls. Empty libraries satisfy the loader, and their symbols are defined as traps.
for library in $(objdump -p _scheduler.so | awk '/NEEDED +lib(apr|crypto|curl|ssl|svn)/ {print $2}'); do
  gcc -shared -x c /dev/null -o "$library"
done
nm --dynamic --undefined-only --just-symbols _scheduler.so | grep -E 'OPENSSL|^_?Py|^(apr|svn)_' |
  sed 's/@.*//; s/.*/extern "C" void &() { __builtin_trap(); }/' >traps.cpp

include=$(dirname "$(realpath "$(command -v javac)")")/../include
g++ -std=c++23 -Wall -shared -fPIC -I"$include" -I"$include/linux" -o libmesos.so \
  "$here/jni.cpp" traps.cpp "$PWD/_scheduler.so" -Wl,--disable-new-dtags -Wl,-rpath,"$PWD"
