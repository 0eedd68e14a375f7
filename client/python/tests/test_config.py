"""The settings that arguments, contexts and the environment select."""

import json
import os
import tempfile
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

from holdfast import ConfigError
from holdfast._config import Config, Source


def load(context: str | None, arguments: dict[str, Any]) -> Config:
    return Source(context, arguments).config


class Contexts(unittest.TestCase):
    def setUp(self) -> None:
        home = self.enterContext(tempfile.TemporaryDirectory())
        self.enterContext(mock.patch.dict(os.environ, {"XDG_CONFIG_HOME": home}, clear=True))
        self.file, self.login = Path(home, "holdfast/config.toml"), Path(home, "login.json")
        self.login.write_text('{"principal": "ops", "secret": "hidden"}')
        self.file.parent.mkdir()
        self.file.write_text(
            f"current = 'a'\n[context.a]\nmaster = ['a:1', 'a:2']\ncredential = '{self.login}'\n"
            "[context.b]\nmaster = 'http://b:1/, [::1]:2'\n"
        )

    def test_precedence(self) -> None:
        a, b, ops = ["a:1", "a:2"], ["b:1", "[::1]:2"], ("ops", "hidden")
        for context, arguments, environment, expected in [
            (None, {}, {}, (a, ops)),
            ("", {}, {}, (["127.0.0.1:5050"], None)),
            (None, {}, {"HOLDFAST_CONTEXT": "b"}, (b, None)),
            (None, {"master": "c:1"}, {}, (["c:1"], None)),
            ("a", {"master": "c:1"}, {}, (["c:1"], ops)),
            (None, {}, {"HOLDFAST_MASTER": "c:1", "HOLDFAST_CONTEXT": "a"}, (["c:1"], None)),
            ("b", {}, {"HOLDFAST_MASTER": "c:1", "HOLDFAST_CREDENTIAL": str(self.login)}, (b, ops)),
            (None, {"principal": "me"}, {"HOLDFAST_SECRET": "s"}, (a, ("me", "s"))),
            (None, {}, {"HOLDFAST_PRINCIPAL": "me", "HOLDFAST_SECRET": "s"}, (a, ops)),
        ]:
            with self.subTest(expected), mock.patch.dict(os.environ, environment):
                config = load(context, arguments)
                self.assertEqual((config.masters, config.login), expected)
                self.assertNotIn("hidden", repr(config))

    def test_files_from_other_editors(self) -> None:
        texts, expected = {it: it.read_text() for it in (self.file, self.login)}, load(None, {})
        for encoding, newline in ("utf-8-sig", "\r\n"), ("utf-16", "\r\n"), ("utf-8", "\r"):
            for path, text in texts.items():
                path.write_text(text, encoding, newline=newline)
            self.assertEqual(load(None, {}), expected)

    def test_learned_members_apply_until_the_context_is_edited(self) -> None:
        learned = {"configured": ["a:1", "a:2"], "members": ["a:2", "a:3"], "retired": ["a:1"]}
        self.file.with_name("members.json").write_text(json.dumps({"a": learned, "b": learned}))
        self.assertEqual(load("a", {}).masters, ["a:2", "a:3"])
        self.assertEqual(load("b", {}).masters, ["b:1", "[::1]:2"])

    def test_a_running_client_follows_the_files_of_its_own_context(self) -> None:
        source, text = Source(None, {}), self.file.read_text()
        learned = {"configured": ["a:1", "a:2"], "members": [], "retired": [], "announced": ["c:1"]}
        for path, content, masters, secret in [
            (self.file, text.replace("current = 'a'", "current = 'b'"), "a:1 a:2", "hidden"),
            (self.login, "", "a:1 a:2", "hidden"),
            (self.login, '{"principal": "ops", "secret": "new"}', "a:1 a:2", "new"),
            (self.file.with_name("members.json"), json.dumps({"a": learned}), "a:1 a:2 c:1", "new"),
            (self.file, "[", "a:1 a:2 c:1", "new"),
            (self.file, text.replace("'a:1', 'a:2'", "'d:1'"), "d:1", "new"),
        ]:
            path.write_text(content)
            source.refresh()
            self.assertEqual(source.config, Config(masters.split(), ("ops", secret), None))

    def test_errors_name_their_cause(self) -> None:
        for text, expected in {
            "current = \n": "config.toml: .*line 1",
            "masters = 'a:1'": "key 'masters'",
            "[context.y]": "no context 'x'; .* has y",
            "context.x = 1": "key 'context.x': expected a table",
            "context.x.secret = 's'": "key 'context.x.secret': expected one of master",
            "context.x.master = [1]": "key 'context.x.master'",
            "context.x.master = []": "masters is empty",
            "context.x.master = 'a'": "'a': expected HOST:PORT",
            "context.x.master = 'https://a:1'": "needs tls_ca",
            f"context.x.tls_ca = '{self.login}'": "login.json: .*no certificate",
            f"context.x.credential = '{self.file}'": "line 1 is not valid JSON",
        }.items():
            self.file.write_text(text)
            with self.subTest(text), self.assertRaisesRegex(ConfigError, expected):
                load("x", {})
