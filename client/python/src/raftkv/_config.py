"""Checks of endpoints, keyspace names and credentials. No message quotes a possible secret."""

import re
import ssl
from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import ip_address
from os import PathLike

from ._errors import InvalidArgument


@dataclass(frozen=True, kw_only=True)
class Tls:
    """Paths of PEM files: the CAs to trust (else the system's), and a client certificate."""

    ca: str | PathLike[str] | None = None
    cert: str | PathLike[str] | None = None
    key: str | PathLike[str] | None = None


def tls_context(tls: Tls | ssl.SSLContext) -> ssl.SSLContext:
    if isinstance(tls, ssl.SSLContext):
        return tls
    if not isinstance(tls, Tls):
        raise InvalidArgument("tls must be a raftkv.Tls or an ssl.SSLContext")
    if tls.key and not tls.cert:
        raise InvalidArgument("tls.key requires tls.cert")
    loading = "tls.ca"
    try:
        context = ssl.create_default_context(cafile=tls.ca)
        if context.cert_store_stats()["crl"]:
            context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
        loading = "tls.cert and tls.key"
        if tls.cert:
            # Without a password, OpenSSL would prompt on the terminal for an encrypted key.
            context.load_cert_chain(tls.cert, tls.key, password="")
    except OSError as error:
        raise InvalidArgument(f"cannot load {loading}: {error.strerror}") from None
    return context


def endpoint_urls(endpoints: str | Iterable[str], has_tls: bool) -> list[str]:
    given = endpoints.split(",") if isinstance(endpoints, str) else endpoints
    texts = [str(text).strip() for text in given] if isinstance(given, Iterable) else []
    if not texts:
        raise InvalidArgument("endpoints must name at least one node")
    scheme = "https" if has_tls or any(text.startswith("https://") for text in texts) else "http"
    urls = []
    for number, text in enumerate(texts, 1):
        try:
            urls.append(_url(scheme, text.removeprefix(f"{scheme}://")))
        except ValueError:
            raise InvalidArgument(
                f"endpoint {number} must be HOST:PORT or {scheme}://HOST:PORT, "
                "optionally with a path"
            ) from None
    return urls


def _url(scheme: str, text: str) -> str:
    path = r"((?:/[A-Za-z0-9._~%!$&'()*+;=:@-]+)*)/?"
    match = re.fullmatch(r"([\w.-]+|\[[\w.]*:[\w:.]+\])(?::(\d+))?" + path, text)
    if not match or not 0 < int(match[2] or 1) < 2**16:
        raise ValueError("not a host and a port")
    if re.fullmatch(r"\[.*|\d+(\.\d+){3}", match[1]):
        ip_address(match[1].strip("[]"))
    # The codec `idna` only checks the lengths here: by itself it would turn ß into ss.
    host = ".".join(
        label if label.isascii() else f"xn--{label.encode('punycode').decode()}"
        for label in match[1].lower().split(".")
    )
    host.encode("idna")
    usual = 443 if scheme == "https" else 80
    return f"{scheme}://{host}:{int(match[2] or usual)}".removesuffix(f":{usual}") + match[3]


def authorization(token: str | None) -> dict[str, str]:
    if token is None:
        return {}
    if not isinstance(token, str) or not re.fullmatch(r"[!-~]+", token.strip()):
        raise InvalidArgument("token must be a str of printable ASCII without spaces")
    return {"authorization": f"Bearer {token.strip()}"}


def keyspace_path(name: str) -> str:
    if not isinstance(name, str) or not re.fullmatch(r"[a-z0-9][a-z0-9_-]{0,47}", name):
        raise InvalidArgument(
            "a keyspace's name has 1 to 48 lower-case letters, digits, - and _, "
            "and begins with a letter or a digit"
        )
    return f"/ks/{name}"
