"""An etcd cluster with the protection of a deployed Holdfast: TLS, and a user with a role."""

import base64
import json
import ssl
from typing import Any

from clusters import Etcd, request
from load import Load, etcd_puts

USER = {"name": "alice", "password": "benchmark"}


def unverified(protocol: str) -> ssl.SSLContext:
    """The members sign their own certificates. Verifying one would cost only the handshake."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols([protocol])
    return context


class SecuredEtcd(Etcd):
    tls = unverified("http/1.1")

    def start(self) -> None:
        super().start()
        first, end = (base64.b64encode(key).decode() for key in (b"0", b":"))
        numbers = {"permType": "WRITE", "key": first, "range_end": end}
        self.post("user/add", {**USER, "name": "root"})
        self.post("role/add", {"name": "root"})
        self.post("user/grant", {"user": "root", "role": "root"})
        self.post("user/add", USER)
        self.post("role/add", {"name": "ads"})
        self.post("role/grant", {"name": "ads", "perm": numbers})
        self.post("user/grant", {"user": USER["name"], "role": "ads"})
        self.post("enable", {})

    def argv(self, member: int) -> list[str]:
        plain = super().argv(member)
        return [*(it.replace("http:", "https:") for it in plain), "--auto-tls", "--peer-auto-tls"]

    def post(self, path: str, body: dict[str, Any]) -> Any:
        return json.loads(request(self.ports[0], f"/v3/auth/{path}", json.dumps(body), self.tls)[1])

    def load(self, member: int, clients: int, seconds: int) -> Load:
        # A token expires after five idle minutes.
        token = self.post("authenticate", USER)["token"]
        return etcd_puts(self.ports[member], clients, seconds, unverified("h2"), token)
