"""Finds the blocks of HDFS on the agents' disks, whatever the name nodes report."""

import subprocess
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

import hosts


def on_disks() -> dict[str, dict[str, Path]]:
    """Returns the file of each key on each host. A block has two bytes of length, and then its key."""
    found: dict[str, dict[str, Path]] = defaultdict(dict)
    for host in hosts.AGENTS:
        for path in Path("cluster/data", hosts.name(host)).glob("*/volumes/roles/**/finalized/*/*/blk_*[0-9]"):
            with suppress(FileNotFoundError):
                found[path.read_bytes()[2:].decode()][host] = path
    return found


def lacking(keys: list[str], members: set[str]) -> dict[str, dict[str, Path]]:
    """Returns the keys that fewer than three members have, those with the fewest copies first."""
    found = on_disks()
    counts = sorted((len(members & found[key].keys()), key) for key in keys)
    return {key: found[key] for count, key in counts if count < 3}


def require_copies(keys: list[str], members: set[str]) -> None:
    short = {key: sorted(members & copies.keys()) for key, copies in lacking(keys, members).items()}
    hosts.require(not short, f"{len(short)} of {len(keys)} keys lack a copy: {list(short.items())[:20]}")


def explain(keys: list[str], members: set[str]) -> None:
    """Prints the files, the result of fsck and the servers' logs for the keys with the fewest copies."""
    print(f"the data nodes are on {members}")
    for key, copies in list(lacking(keys, members).items())[:3]:
        print(f"key {key} is in", *copies.values(), sep="\n  ")
        url = f"primary.namenode.holdfast:9870/fsck?ugi=hdfs&files=1&blocks=1&locations=1&path=/keys/{key}"
        script = f"curl -sSm 10 --noproxy '*' '{url}' | grep -e blk_ -e Status"
        for block in {it.name for it in copies.values()}:
            script += f"; grep -rh --include='stderr*' {block} cluster/data | cut -c -300"
        subprocess.run(script, shell=True, check=False)
