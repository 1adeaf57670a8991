"""Creates znodes at ZooKeeper's secure port, and prints the error code for each: HOST CA CERTIFICATE PATH..."""

import io
import socket
import ssl
import struct
import sys

CREATE = 1
ALL_PERMISSIONS = 31
TIMEOUT_SECONDS = 30


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def call(stream: io.BufferedRWPair, request: bytes) -> bytes:
    stream.write(sized(request))
    stream.flush()
    (length,) = struct.unpack(">i", stream.read(4))
    return stream.read(length)


host, authority, certificate, *paths = sys.argv[1:]
context = ssl.create_default_context(cafile=authority)
context.load_cert_chain(certificate)
connection = context.wrap_socket(socket.create_connection((host, 2281), TIMEOUT_SECONDS), server_hostname=host)
with connection.makefile("rwb") as stream:
    call(stream, struct.pack(">iqiq", 0, 0, TIMEOUT_SECONDS * 1000, 0) + sized(bytes(16)))
    open_acl = struct.pack(">ii", 1, ALL_PERMISSIONS) + sized(b"world") + sized(b"anyone")
    for xid, path in enumerate(paths, 1):
        header = struct.pack(">ii", xid, CREATE)
        reply = call(stream, header + sized(path.encode()) + sized(b"") + open_acl + struct.pack(">i", 0))
        print(path, struct.unpack_from(">iqi", reply)[2])
