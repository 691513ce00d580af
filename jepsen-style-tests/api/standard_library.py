"""Talks to a node with Python's own TLS, SMTP and HTTP clients. `tests/system/panel/clients.rs` runs it."""

import http.client
import json
import smtplib
import socket
import ssl
import sys
import time

SETUP = json.loads(sys.argv[1])
PATIENCE_S = 60


def strict_context():
    """Returns a context with the checks that Python makes by default from 3.13 on."""
    context = ssl.create_default_context(cafile="pki/ca.crt")
    context.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def address(name):
    host, port = SETUP[name].split(":")
    return host, int(port)


def talk(listener, context, name, session=None):
    """Has a short exchange. Returns the certificate, the session, and whether that was resumed."""
    request, answer = {"smtps": (b"QUIT\r\n", b"220 "), "panel": (b"GET /login HTTP/1.0\r\n\r\n", b"HTTP/1.0 200")}[listener]
    plain = socket.create_connection(address(listener), PATIENCE_S)
    with context.wrap_socket(plain, server_hostname=name, session=session) as stream:
        if listener == "panel":
            stream.sendall(request)
        assert stream.recv(100).startswith(answer), (listener, name)
        return stream.getpeercert(True), stream.session, stream.session_reused


def server_names():
    with smtplib.SMTP("localhost:%d" % address("smtp")[1], local_hostname="client.example", timeout=PATIENCE_S) as client:
        assert client.starttls()[0] == 220 and client.ehlo()[0] == 250
    for version in ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3:
        context = strict_context()
        context.check_hostname, context.maximum_version = False, version
        # The listener asks for a certificate, whose signature covers the hello too.
        context.load_cert_chain("pki/node-2.crt", "pki/node-2.key")
        for listener in "smtps", "panel":
            default = talk(listener, context, None)[0]
            for name in "mx.example:465", "[mx.example]", "[::1]:25", "mail server", "mx-.example":
                certificate, session, _ = talk(listener, context, name)
                assert certificate == default, (version, listener, name)
            assert talk(listener, context, name, session)[2], f"not resumed: {version!r}, {listener}"


def strict_verification():
    with smtplib.SMTP(*address("smtp"), local_hostname="client.example", timeout=PATIENCE_S) as client:
        assert client.starttls(context=strict_context())[0] == 220
    talk("panel", strict_context(), "127.0.0.1")


def refused_uploads():
    """Sends whole bodies before it reads, over a link on which that takes some seconds."""
    def slowly(mebibytes):
        for _ in range(8):
            time.sleep(0.4)
            yield b"a" * (mebibytes << 17)

    context = strict_context()
    context.verify_flags = ssl.VERIFY_DEFAULT
    client = http.client.HTTPSConnection(*address("panel"), context=context, timeout=PATIENCE_S)
    for key, mebibytes, status in ("hf_revoked", 8, 401), (SETUP["key"], 40, 413):
        headers = {"Authorization": "Bearer " + key, "Content-Type": "text/csv", "Content-Length": mebibytes << 20}
        client.request("PUT", "/api/v1/customers/a/domains/a.example/mailboxes", slowly(mebibytes), headers)
        assert json.load(client.getresponse())["status"] == status


globals()[sys.argv[2]]()
