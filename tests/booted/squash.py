#!/usr/bin/python3
"""A file system that checks access as an NFS server with `root_squash` does: it trusts each
caller's user id, but treats root as `nobody`. It needs no NFS in the kernel.

    squash.py EXPORT MOUNT_POINT
"""

import ctypes
import errno
import os
import sys

from fusepy import FUSE, FuseOSError, Operations, fuse_get_context

NOBODY = 65534
LIBC = ctypes.CDLL(None)


def fields(result, prefix):
    return {name: getattr(result, name) for name in dir(result) if name.startswith(prefix)}


class Export(Operations):
    chmod, chown, mkdir, rmdir, unlink = map(
        staticmethod, (os.chmod, os.chown, os.mkdir, os.rmdir, os.unlink)
    )
    open, utimens = staticmethod(os.open), staticmethod(os.utime)

    def __call__(self, operation, path, *arguments):
        uid, gid, _ = fuse_get_context()
        # With another id than 0, the thread also loses the capabilities that override modes.
        LIBC.setfsgid(gid or NOBODY)
        LIBC.setfsuid(uid or NOBODY)
        return super().__call__(operation, f".{path}", *arguments)

    def access(self, path, mode):
        if not os.access(path, mode, effective_ids=True):
            raise FuseOSError(errno.EACCES)

    def getattr(self, path, file=None):
        return fields(os.fstat(file) if file else os.lstat(path), "st_")

    def statfs(self, path):
        return fields(os.statvfs(path), "f_")

    def readdir(self, path, _file):
        return [".", "..", *os.listdir(path)]

    def create(self, path, mode):
        return os.open(path, os.O_RDWR | os.O_CREAT, mode)

    def rename(self, old, new):
        os.rename(old, f".{new}")

    def truncate(self, path, length, file=None):
        os.truncate(file or path, length)

    def read(self, _path, size, offset, file):
        return os.pread(file, size, offset)

    def write(self, _path, data, offset, file):
        return os.pwrite(file, data, offset)

    def release(self, _path, file):
        os.close(file)


if __name__ == "__main__":
    export, mount_point = sys.argv[1:]
    os.setgroups([])
    os.umask(0)
    directory = os.open(export, os.O_RDONLY)
    # libfuse changes to the root directory before it calls this.
    Export.init = lambda *_: os.fchdir(directory)
    uncached = {"attr_timeout": 0, "entry_timeout": 0}
    FUSE(Export(), mount_point, foreground=True, nothreads=True, allow_other=True, **uncached)
