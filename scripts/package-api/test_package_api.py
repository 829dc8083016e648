"""Each case changes one declaration, named X. Run by `scripts/check-package-api.sh --test`."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

# `«before→after»` marks the change.
BREAKS = {
    "py_removed_name": "def «X→other»(): ...",
    "py_removed_method": "class X:\n def «get→fetch»(self): ...",
    "py_renamed_parameter": "def X(«key→name»): ...",
    "py_required_parameter": "def X(«→key»): ...",
    "py_narrower_parameter": "def X(key: str« | bytes→»): ...",
    "py_narrower_alias": "_Key = str« | bytes→»\ndef X(keys: list[_Key]): ...",
    "py_wider_result": "def X() -> int«→ | None»: ...",
    "py_async": "«→async »def X(): ...",
    "py_field_type": "class X:\n a: «int→str»",
    "py_required_field": "@dataclass\nclass X:\n a: int«→; b: int»",
    "py_longer_tuple": "class X(NamedTuple):\n a: int«→; b: int = 0»",
    "py_required_key": "class X(TypedDict):\n a: int«→; b: int»",
    "py_protocol_member": "class X(Protocol):\n a: int«→; b: int»",
    "py_abstract_member": "class X:\n a: int«→\n @abstractmethod\n def b(self): ...»",
    "py_lost_base": "class X(«ValueError→Exception»): ...",
    "py_blocking_method": "async def _get(self«→, key»): ...\nclass X:\n get = _blocking(_get)",
    "node_removed_name": "export interface «X→Other» { a: 1 }",
    "node_only_a_type": "class X {} export «→type» { X };",
    "node_removed_method": "export class X { «get→fetch»() {} }",
    "node_narrower_parameter": "export class X { get(key: string« | number→») {} }",
    "node_dropped_parameter": "export class X { get(«key?: string→») {} }",
    "node_required_parameter": "export class X { constructor(key«?→»: string) {} }",
    "node_wider_result": "export declare function X(): string«→ | undefined»;",
    "node_removed_option": "export interface X { a?: 1; «b?: 1→» }",
    "node_inline_option": "export class X { get(options?: { a?: 1; «b?: 1→» }) {} }",
    "node_read_only": "export interface X { «→readonly» a: 1 }",
    "node_lost_variant": "export type X = 1« | 2→»;",
    "node_type_parameter": "export interface X<T« = 1→»> { a: T }",
    "browser_required_option": "export interface X { a?: 1; «→b: 1» }",
    "testing_removed_name": "«export→» const X = 1;",
    "sdk_required_member": "export interface X<E> { emit(event: E): void; «→to(): void» }",
    "sdk_hidden_base": "interface X { a: 1; «→b: 1» } export interface Cx extends X {}",
    "sdk_abstract_member": "export abstract class X { «→abstract a: 1» }",
    "kit_callback": "export type X = (request: string«→ | null») => void;",
    "globals_removed_name": "«declare function X(): void;→»",
}
COMPATIBLE = {
    "py_new_name": "«→def X(): ...»",
    "py_optional_parameter": "def X(key: str«→ | bytes, stale: bool = False») -> int« | None→»: ...",
    "py_optional_field": "@dataclass\nclass X:\n a: int«→; b: int = 0»",
    "py_internal_constructor": "class _Link: ...\nclass X:\n def __init__(s, a: _Link«→, b»): ...",
    "py_written_out": "def _put(s): ...\nclass X:\n «put = _blocking(_put)→def put(s): ...»",
    "node_new_name": "«→export const X = 1;»",
    "node_new_method": "export class X { #a = 1; private «b→c» = 1; join(other: X) {} «→get() {}» }",
    "node_optional_parameter": "export class X { get(key: string«→ | number, stale?: true») {} }",
    "node_new_option": "export interface X { a: 1; «→b?: 1» }",
    "sdk_conditional": "export type X<T> = T extends sdk_abstract ? X<T[]>[] : 2;",
    "sdk_abstract": "export abstract class X { abstract a: 1; «→b = 1» }",
    "sdk_renamed_hidden": "interface «A→B» { a: 1 } export function X(a: «A→B») {}",
}
FILES = {
    "py": "client/python/src/raftkv/__init__.py",
    "node": "client/typescript/src/index.ts",
    "browser": "client/typescript/src/browser.ts",
    "testing": "client/typescript/src/testing.ts",
    "sdk": "sdk/typescript/src/index.ts",
    "kit": "sdk/typescript/testing/index.ts",
    "globals": "sdk/typescript/src/ambient.d.ts",
}
IMPORTS = """from abc import abstractmethod
from dataclasses import dataclass
from typing import NamedTuple, Protocol, TypedDict"""
EXPORTS = {
    ".": {"browser": "./dist/browser.js", "default": "./dist/index.js"},
    "./testing": "./dist/testing.js",
}


def write_tree(tree: Path, side: str) -> Path:
    for prefix, file in FILES.items():
        lines = [IMPORTS] if prefix == "py" else []
        for name, case in (BREAKS | COMPATIBLE).items():
            if name.startswith(prefix):
                lines.append(re.sub("«([^→]*)→([^»]*)»", side, case).replace("X", name))
        (tree / file).parent.mkdir(parents=True, exist_ok=True)
        (tree / file).write_text("\n".join(lines))
    (tree / "client/typescript/package.json").write_text(json.dumps({"exports": EXPORTS}))
    return tree


@pytest.fixture(scope="module")
def findings(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    trees = [write_tree(tmp_path_factory.mktemp("tree"), side) for side in (r"\1", r"\2")]
    checks = [
        [sys.executable, str(Path(__file__).with_name("python_api.py"))],
        ["node", os.environ["RAFTKV_TEST_COMPARE"]],
    ]
    outputs = [subprocess.check_output([*check, *trees], text=True) for check in checks]
    return "".join(outputs).splitlines()


def is_about(name: str, finding: str) -> bool:
    return name in re.split(r"\W", finding.partition(":")[0])


@pytest.mark.parametrize("name", BREAKS)
def test_a_break_is_reported(name: str, findings: list[str]) -> None:
    assert any(is_about(name, finding) for finding in findings)


def test_compatible_changes_pass(findings: list[str]) -> None:
    assert [each for each in findings if not any(is_about(name, each) for name in BREAKS)] == []
