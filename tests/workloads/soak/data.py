"""What the test knows about each owner's data, from the journal and the disks alone."""

from contextlib import suppress

from commands import log
from journal import ROLLBACK, WIPE, Journal
from machines import DATA_DIR, path

SIZES = {"single": 1, "group": 3, "tenant": 1}
INSTANCES = [f"{name}-{index}" for name, size in SIZES.items() for index in range(size)]
# The roles of the volumes that `holdfast run` writes to. `tenant` borrows a further, declared one.
PLAIN, BORROWED, KEEPER = "plain", "tenant-0-main", "keeper"
VOLUMES = {PLAIN: "files", "orders": "shop", "ledger-a": "shop", "ledger-b": "shop"}
OWNERS = [*INSTANCES, *VOLUMES, KEEPER]


def members(service):
    """Names the instances that a service has at its largest."""
    return [f"{service}-{index}" for index in range(4)]


def owner_of(volume):
    """A second copy of an instance's volume has a suffix, as in `single-0-main.2`."""
    name = volume.partition(".")[0]
    return name if name in OWNERS else name.rpartition("-")[0]


class Data(Journal):
    def __init__(self, file):
        super().__init__(file)
        # The owners whose newest rows a fault has destroyed or the operator has given up.
        self.harmed = set()
        # The owners that have a backup with rows.
        self.saved = set()

    def holders(self, host):
        """Maps the volumes on a host that have their owner's newest row to that owner."""
        self.read()
        found = {}
        for file in path(host, DATA_DIR).glob("volumes/roles/*/*/rows"):
            with suppress(OSError, IndexError, KeyError):
                count, _, author = file.read_text().split("\n")[-2].partition("@")
                latest = self.latest[self.runs[author].instance]
                is_later = author == latest.id and int(count) > latest.count
                if is_later or f"{count}@{author}" == latest.newest:
                    found[file.parent.name] = latest.instance
        return found

    def lose(self, host):
        """Notes that the disk of a host without power is about to be destroyed or written off."""
        lost = set(self.holders(host).values())
        log(f"  the newest rows of {', '.join(sorted(lost)) or 'no owner'} are on {host}")
        self.harmed |= lost

    def may_lose(self, owner):
        return owner in self.harmed or owner not in self.latest or not self.latest[owner].count

    def consent(self, owner, loss):
        """Notes that the operator has confirmed a loss. An empty volume has an empty backup."""
        self.harmed.add(owner)
        if loss == WIPE:
            self.saved.discard(owner)
        self.allowed_losses[owner, ROLLBACK] += 1
        self.allowed_losses[owner, WIPE] += owner not in self.saved

    def end_round(self):
        super().end_round()
        for owner in OWNERS:
            self.harmed.discard(owner)
            del self.allowed_losses[owner, ROLLBACK], self.allowed_losses[owner, WIPE]
