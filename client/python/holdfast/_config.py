"""Reads the connection settings as the command line does: arguments, context, environment."""

import codecs
import json
import os
import re
import ssl
import tomllib
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from .errors import ConfigError

File = str | os.PathLike[str]
Login = tuple[str, str] | None
Stamp = tuple[int, int, int] | None

FILE_KEYS = ("credential", "tls-ca", "tls-cert", "tls-key")
CONTEXT_KEYS = ("master", "principal", *FILE_KEYS)
MEMBERS = "members.json"
FILE_BYTES_MAX = 16 << 20


@dataclass(frozen=True)
class Config:
    masters: list[str]
    login: Login = field(repr=False)
    tls: ssl.SSLContext | None


class Source:
    """The settings of one client, which follow their files.

    The environment, the working directory and the name of the context are those of the creation,
    so that `holdfast context use` does not move a running program to another cluster.
    """

    def __init__(self, context: str | None, arguments: dict[str, Any]) -> None:
        """`arguments` is keyed by the names of the flags."""
        self.given = absolute({key: it for key, it in arguments.items() if it is not None})
        flags = (*CONTEXT_KEYS, "secret")
        names = {key: "HOLDFAST_" + key.upper().replace("-", "_") for key in flags}
        variables = {key: value for key, name in names.items() if (value := os.environ.get(name))}
        self.variables, self.path, self.context = absolute(variables), config_path(), None
        if context or (context is None and "master" not in variables | self.given):
            named = context or os.environ.get("HOLDFAST_CONTEXT")
            self.context = named or read_table(self.path).get("current")
        self.stamps: dict[File, Stamp] = {}
        self.config = self.read()

    def read(self) -> Config:
        # Each stamp is taken before its file is read, so that no change goes unnoticed.
        settings, saved = dict(self.variables), {}
        if self.context is not None:
            self.stamps = {it: stamp(it) for it in (self.path, self.path.with_name(MEMBERS))}
            saved = read_context(self.path, self.context)
        for layer in saved, self.given:
            # A file from a weaker source must not replace the caller's identity.
            if "principal" in layer or "secret" in layer:
                settings.pop("credential", None)
            settings |= layer
        files = absolute(settings)
        self.stamps |= {files[key]: stamp(files[key]) for key in FILE_KEYS if files.get(key)}
        return load(files)

    def refresh(self) -> None:
        """Reads changed files again. One that is missing or half written changes nothing."""
        if any(stamp(path) != old for path, old in self.stamps.items()):
            with suppress(ConfigError):
                new = self.read()
                # The secret must not start to travel in the clear.
                if new.tls or not self.config.tls:
                    self.config = new


def stamp(path: File) -> Stamp:
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_mtime_ns


def absolute(settings: dict[str, Any]) -> dict[str, Any]:
    keys = [key for key in FILE_KEYS if settings.get(key)]
    paths = {key: Path(os.fspath(settings[key]).removeprefix("file://")) for key in keys}
    return settings | {key: str(path.absolute()) for key, path in paths.items()}


def load(settings: dict[str, Any]) -> Config:
    masters, tls = split(settings.get("master", "127.0.0.1:5050")), load_tls(settings)
    if not masters:
        raise ConfigError("the list of masters is empty")
    if any(it.startswith("http://") for it in masters):
        tls = None
    if tls is None and any(it.startswith("https://") for it in masters):
        raise ConfigError("an https:// master needs tls_ca, and cannot be mixed with http://")
    return Config(list(dict.fromkeys(map(address, masters))), load_login(settings), tls)


def split(masters: str | Sequence[str]) -> list[str]:
    text = masters if isinstance(masters, str) else ",".join(masters)
    return [it.strip() for it in text.split(",") if it.strip()]


def address(master: str) -> str:
    pattern = r"(?:https?://)?((?:(?:[\w-]{1,63}\.)*[\w-]{1,63}\.?|\[[\da-fA-F:.]+\]):(\d+))/*"
    found = re.fullmatch(pattern, master, re.ASCII)
    if not found or not 0 < int(found[2]) < 65536:
        raise ConfigError(f"invalid master {master!r}: expected HOST:PORT")
    return found[1]


def read_text(path: File) -> str:
    """Reads UTF-8, or UTF-16 with a byte order mark, which PowerShell writes."""
    try:
        with open(path, "rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
        if len(data) > FILE_BYTES_MAX:
            raise ConfigError(f"{path}: too large; the limit is {FILE_BYTES_MAX} bytes")
        is_wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        text = data.decode("utf-16" if is_wide else "utf-8")
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror}") from None
    except UnicodeError as error:
        raise ConfigError(f"{path}: {error}; save the file as UTF-8") from None
    if "\0" in text:
        raise ConfigError(f"{path}: found a NUL byte; save the file as UTF-8")
    return re.sub("\r\n?", "\n", text.lstrip("\ufeff"))


def config_path() -> Path:
    home = os.environ.get("XDG_CONFIG_HOME", "")
    # The XDG specification says to ignore a relative path.
    home = home if os.path.isabs(home) else os.path.expanduser("~/.config")
    return Path(home, "holdfast/config.toml")


def read_table(path: Path) -> dict[str, Any]:
    try:
        table = tomllib.loads(read_text(path)) if path.exists() else {}
    except (OSError, tomllib.TOMLDecodeError) as error:
        raise ConfigError(f"{path}: {error}") from None
    for key, value in table.items():
        if type(value) is not {"current": str, "context": dict}.get(key):
            raise ConfigError(f'{path}, key {key!r}: expected current = "NAME" or [context.NAME]')
    return table


def read_context(path: Path, name: str) -> dict[str, Any]:
    def require(condition: bool, key: str, expected: str) -> None:
        if not condition:
            raise ConfigError(f"{path}, key '{key}': expected {expected}")

    contexts = read_table(path).get("context", {})
    if name not in contexts:
        known = ", ".join(contexts) or "none"
        raise ConfigError(f"there is no context {name!r}; {path} has {known}")
    require(isinstance(contexts[name], dict), f"context.{name}", "a table")
    settings: dict[str, Any] = {}
    for key, value in contexts[name].items():
        flag, place = key.replace("_", "-"), f"context.{name}.{key}"
        values = value if isinstance(value, list) else [value]
        require(flag in CONTEXT_KEYS, place, "one of " + ", ".join(CONTEXT_KEYS))
        require(all(isinstance(it, str) for it in values), place, "a string")
        require(flag not in settings and (flag == "master" or len(values) == 1), place, "one value")
        settings[flag] = split(values) if flag == "master" else values[0]
    # The command line keeps this cache, so that a context outlives its masters. It is optional.
    with suppress(ConfigError, ValueError, LookupError, TypeError):
        learned = json.loads(read_text(path.with_name(MEMBERS)))[name]
        if split(learned["configured"]) == settings["master"]:
            kept = [it for it in learned["configured"] if it not in learned["retired"]]
            others = learned["members"] + learned.get("announced", [])
            settings["master"] = kept + [address(it) for it in others]
    return settings


def load_login(settings: dict[str, Any]) -> Login:
    source, login = "credential", settings
    if settings.get("credential"):
        source = settings["credential"]
        try:
            login = json.loads(read_text(source))
        except json.JSONDecodeError as error:
            raise ConfigError(f"{source}: line {error.lineno} is not valid JSON") from None
    elif "secret" not in settings:
        return None
    match login:
        case {"principal": str(name), "secret": str(secret)} if name and ":" not in name:
            return name, secret
    raise ConfigError(f"{source}: expected a 'principal' without a colon, and a 'secret'")


def load_tls(settings: dict[str, Any]) -> ssl.SSLContext | None:
    ca, cert, key = (settings.get(f"tls-{it}") for it in ("ca", "cert", "key"))
    if bool(cert) != bool(key):
        raise ConfigError("tls_cert and tls_key must be given together")
    if not (ca or cert):
        return None
    tls, source = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ca or cert
    # Without a CA, the masters must present the client's own certificate, which need not be a root.
    tls.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        tls.load_verify_locations(source)
        if cert:
            source = f"{cert} with {key}"
            tls.load_cert_chain(cert, key)
    except OSError as error:
        raise ConfigError(f"{source}: {error.strerror}") from None
    return tls
