"""Lets the members ask each other for their state, and for admission. Only holders of the member key take part."""
import datetime
import hashlib
import http.client
import http.server
import socket
import ssl
import threading
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

NAME = socket.gethostname()
SERVICE = NAME.rpartition("-")[0]
MEMBERS = [f"{SERVICE}-{slot}" for slot in (1, 2, 3)]
OTHERS = [member for member in MEMBERS if member != NAME]

MEMORY = Path("/dev/shm/member")
CERTIFICATE = MEMORY / "certificate.pem"
PRIVATE_KEY = MEMORY / "key.pem"
PORT = 8009


def write_certificate(key):
    """All members derive the same certificate from the key, and trust no other."""
    private = Ed25519PrivateKey.from_private_bytes(hashlib.sha256(b"certificate " + key.encode()).digest())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, SERVICE)])
    names = [x509.DNSName(member) for member in MEMBERS]
    builder = x509.CertificateBuilder(
        subject, subject, private.public_key(), 1, datetime.datetime(2020, 1, 1), datetime.datetime(9999, 1, 1)
    )
    certificate = builder.add_extension(x509.SubjectAlternativeName(names), critical=False).sign(private, None)
    MEMORY.mkdir(mode=0o700, exist_ok=True)
    CERTIFICATE.write_bytes(certificate.public_bytes(Encoding.PEM))
    PRIVATE_KEY.write_bytes(private.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))


def tls(protocol):
    context = ssl.SSLContext(protocol)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(CERTIFICATE)
    context.load_cert_chain(CERTIFICATE, PRIVATE_KEY)
    return context


def serve(key, state, admit):
    write_certificate(key)

    class Handler(http.server.BaseHTTPRequestHandler):
        timeout = 10

        def do_GET(self):
            self.respond(state())

        def do_POST(self):
            self.respond(admit(self.path[1:]))

        def respond(self, text):
            self.send_response_only(200)
            self.send_header("Content-Length", len(text))
            self.end_headers()
            self.wfile.write(text.encode())

    server = http.server.ThreadingHTTPServer(("", PORT), Handler)
    server.handle_error = lambda *_: None  # the caller repeats its request
    server.socket = tls(ssl.PROTOCOL_TLS_SERVER).wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def ask(member, method, path=""):
    """Returns the response of another member, or None."""
    connection = http.client.HTTPSConnection(member, PORT, timeout=5, context=tls(ssl.PROTOCOL_TLS_CLIENT))
    try:
        connection.request(method, f"/{path}")
        return connection.getresponse().read().decode()
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()


def states():
    return {member: ask(member, "GET") or "unreachable" for member in OTHERS}
