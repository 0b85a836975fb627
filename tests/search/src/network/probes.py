"""The server and the probes of the comparison with a bridge network.

Usage: probes.py FUNCTION SERVER [ARGUMENT...]. Each probe prints its name, a tab and its result.
"""

import collections, errno, os, resource, signal, struct, sys, threading
from socket import *
from time import sleep, time

resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)


def in_background(f, *a):
    t = threading.Thread(target=f, args=a, daemon=True)
    t.start()
    return t


def attempt(f, *a):
    try:
        return str(f(*a))
    except (gaierror, herror):
        return "no such name"
    except OSError as e:
        return errno.errorcode.get(e.errno, "silence")
    except Exception as e:
        return repr(e)[:30]


def udp(port=0, wait=3):
    s = socket(AF_INET, SOCK_DGRAM)
    s.setsockopt(SOL_SOCKET, SO_RCVBUF, 4 << 20)
    s.bind(("", port))
    s.settimeout(wait)
    return s


def reset(c):
    c.setsockopt(SOL_SOCKET, SO_LINGER, struct.pack("ii", 1, 0))
    c.close()


def own_address():
    return gethostbyname(gethostname())


def server():
    count, pools, busy = collections.Counter(), [], set()

    def one(c, peer):
        say = lambda x: c.sendall(str(x).encode())
        while words := c.recv(200).decode().split():
            match words:
                case ["eval", *code]:
                    say(attempt(eval, " ".join(code), globals(), dict(peer=peer, count=count)))
                case ["note", key, value]:
                    count[key] = value
                    say("ok")
                case ["half"]:
                    c.recv(1)
                    sleep(1)
                    say("ok")
                case ["reset"]:
                    return reset(c)
                case ["error"]:
                    say("message")
                    return reset(c)
                case ["listen"]:
                    l = create_server(("", 0))
                    say(l.getsockname()[1])
                    l.accept()[0].sendall(b"ok")
                case ["flood"]:
                    c.sendall(bytes(40 << 20))
                    break
                case ["pool"]:
                    pools.append(c)
                    say("ok")
                case ["stream"]:
                    busy.add(c)
                    [(say("x"), sleep(2)) for _ in range(3)]
                    say("END")
                    break
                case ["begin"]:
                    busy.add(c)
                    say("ok")
                case _:
                    say("ok")
        busy.discard(c)
        c.close()

    def datagrams():
        s = udp(7001, None)
        s.setsockopt(IPPROTO_IP, IP_ADD_MEMBERSHIP, inet_aton("239.1.2.3") + bytes(4))
        while True:
            d, a = s.recvfrom(65535)
            if d[:1] == b"#":
                count[d[1:].decode()] += 1
            elif d == b"other":
                udp().sendto(b"ok", a)
            elif d == b"port":
                s.sendto(b"%d" % a[1], a)
            elif d == b"many":
                [s.sendto(b"x", a) for _ in range(200)]
            elif d == b"late":
                threading.Timer(40, s.sendto, (b"ok", a)).start()
            else:
                s.sendto(d, a)

    def many(l, kept=[]):
        while True:
            kept.append(l.accept()[0])
            kept[-1].send(b"k")
            len(kept) < 3000 or kept.clear()

    def stop(*_):  # a graceful server: says goodbye on idle connections, and finishes the others
        l.close()
        [attempt(c.send, b"goodbye") for c in pools]
        end = time() + 8
        while busy and time() < end:
            sleep(0.1)
        os._exit(0)

    in_background(datagrams)
    in_background(many, create_server(("", 7002), backlog=4096))
    l = create_server(("", 7000))
    signal.signal(15, stop)
    while True:
        in_background(attempt, one, *l.accept())


def row(name, f, *a):
    os.write(1, f"{name}\t{attempt(f, *a)}\n".encode())


def rows(*all):
    [t.join() for t in [in_background(row, *r) for r in all]]


def tcp(port=7000, to=None, wait=20):
    return create_connection((to or SERVER, port), wait)


def read(c):
    return c.recv(200).decode() or "EOF"


def ask(text, c=None):
    c = c or tcp()
    c.sendall(text.encode())
    return read(c)


def opened(wait):
    c = tcp(wait=wait)
    ask("hi", c)
    return c


def ask_udp(data, to=None, s=None):
    s = s or udp()
    s.sendto(data, (to or SERVER, 7001))
    return s.recv(65535).decode()


def timed(f, *a):
    t = time()
    return f"{attempt(f, *a)} at {time() - t:.0f} s"


def closed(to, port=9):
    c = tcp(port, to, 15)
    return "connects, " + timed(read, c)


def dns(name, kind):
    s = udp()
    q = b"".join(bytes([len(p)]) + p.encode() for p in name.split("."))
    to = [l.split()[1] for l in open("/etc/resolv.conf") if l.startswith("nameserver")][0]
    s.sendto(struct.pack(">6H", 1, 256, 1, 0, 0, 0) + q + struct.pack(">BHH", 0, kind, 1), (to, 53))
    r = s.recv(2000)
    return f"{r[7]} records" if r[3] & 15 == 0 else f"error {r[3] & 15}"


def quick():
    task = ask("eval own_address()")
    row("closed port of a service", closed, SERVER)
    row("closed port of a task", closed, task)
    row("unused address", closed, task.rsplit(".", 1)[0] + ".200")
    row("name of a starting service", lambda: gethostbyname(SERVER + "-slow") and "ok")
    row("open port of a starting service", lambda: ask("GET / HTTP/1.0\r\n\r\n", tcp(80, SERVER + "-slow"))[:4])
    row("name of an unhealthy service", lambda: gethostbyname(SERVER + "-sick") and "ok")
    row("service name = task address", lambda: gethostbyname(SERVER) == task)
    row("listen on own service name", ask, f"eval create_server(('{SERVER}',0))and'ok'")
    row("server sees caller's address", lambda: ask("eval peer[0]") == own_address())
    row("caller's address = its service name", ask, "eval peer[0]==gethostbyname('client')")
    row("reverse name of caller", lambda: ask("eval gethostbyaddr(peer[0])[0]"))
    row("reverse name resolves back", ask, "eval gethostbyname(gethostbyaddr(peer[0])[0])==peer[0]")
    row("peer's default hostname", lambda: ask("hi", tcp(7000, ask("eval gethostname()"))))
    row("AAAA", dns, SERVER, 28)
    row("SRV", dns, SERVER, 33)
    row("TCP source port kept", lambda: ask("eval peer[1]", c := tcp()) == str(c.getsockname()[1]))
    row("half-close", lambda: ((c := tcp()).send(b"half"), c.shutdown(SHUT_WR), read(c))[2])
    row("RST", ask, "reset")
    row("message before RST, of 50", lambda: sum(attempt(ask, "error") == "message" for _ in range(50)))
    row("random high port", lambda: read(tcp(int(ask("listen", c := tcp())), task)))
    row(
        "server connects back",
        lambda: (
            l := create_server(("", 0)),
            l.settimeout(9),
            ask(f"eval create_connection((peer[0],{l.getsockname()[1]})).send(b'ok')"),
            read(l.accept()[0]),
        )[3],
    )
    row("UDP 65,000 bytes", lambda: len(ask_udp(bytes(65000))))
    row("UDP 0 bytes", lambda: len(ask_udp(b"")))
    port = 5060 + ["bridge", "near", "far"].index(SERVER)  # two of these run in the same container at the same time
    row("UDP source port kept", lambda: ask_udp(b"port", task, udp(port)) == str(port))
    row("UDP reply from another port", ask_udp, b"other", task)
    row("UDP closed port", lambda: ((s := udp()).connect((SERVER, 9)), s.send(b"x"), read(s)))
    row("multicast", ask_udp, b"ok", "239.1.2.3")
    row(
        "broadcast",
        lambda: ((s := udp()).setsockopt(SOL_SOCKET, SO_BROADCAST, 1), ask_udp(b"ok", "255.255.255.255", s))[1],
    )

    def burst():
        s, to = udp(), gethostbyname(SERVER)
        [s.sendto(b"#burst", (to, 7001)) for _ in range(200)]
        sleep(3)
        return ask("eval count['burst']")

    row("UDP burst of 200", burst)

    def responses():
        s = udp()
        s.sendto(b"many", (SERVER, 7001))
        return sum(1 for _ in iter(lambda: attempt(read, s), "silence"))

    row("UDP burst of 200 responses", responses)

    def late_server():
        s = udp()
        s.sendto(b"early", (SERVER, 7003))
        sleep(1)
        ask("eval in_background(lambda s: s.sendto(b'ok', s.recvfrom(9)[1]), udp(7003, 9))")
        s.sendto(b"again", (SERVER, 7003))
        return read(s)

    row("UDP server that starts after its client", late_server)
    row(
        "3,000 open connections",
        lambda: len([c for _ in range(30) for c in [tcp(7002, task) for _ in range(100)] if read(c) == "k"]),
    )


def sockets():
    to = gethostbyname(SERVER)
    start = time()
    for i in range(5000):
        udp(10000 + i).sendto(b"#new", (to, 7001))
        sleep(max(0, start + i / 250 - time()))
    row("UDP, next new socket after these", ask_udp, b"ok")
    SERVER == "bridge" or sleep(27)
    row("UDP, 5,000 sockets in 20 s", ask, "eval count['new']")


def idle(seconds):
    def late_reply():
        s = udp(0, 46)
        s.connect((SERVER, 7001))
        s.send(b"late")
        return read(s)

    def paused():
        c = tcp()
        c.send(b"flood")
        sleep(int(seconds))
        return f"{len(c.makefile('rb').read()) >> 20} MiB"

    rows(
        (f"idle for {seconds} s", lambda: (c := opened(20), sleep(int(seconds)), ask("hi", c))[2]),
        (f"reader pauses for {seconds} s", paused),
        ("UDP reply after 40 s", late_reply),
    )


def outside(port, name, own):
    row(name, lambda: ask("eval peer[0]", tcp(int(port))) == own)


def leaver():
    while attempt(ask, "hi") != "ok":
        sleep(1)
    c = opened(5)
    ask("note up yes")
    signal.signal(15, lambda *_: (sleep(2), attempt(ask, "note old ok", c), attempt(ask, "note new ok"), os._exit(0)))
    sleep(9999)


def noted(key, name):
    row(name, ask, f"eval count['{key}']")


def update():
    cut, threads = collections.Counter(), []

    def stream():
        if ask("stream", c := tcp()) == "x":
            cut["s"] += "END" not in attempt(c.makefile().read)

    def transaction():
        if ask("begin", c := tcp()) == "ok":
            sleep(3)
            cut["t"] += attempt(ask, "commit", c) != "ok"

    ask("pool", pool := tcp(wait=90))
    waiting = in_background(row, "server update: idle connection gets", read, pool)
    while waiting.is_alive():
        threads += [in_background(attempt, stream), in_background(attempt, transaction)]
        sleep(1)
    [t.join() for t in threads]
    row("server update: streamed responses cut", lambda: cut["s"])
    row("server update: transactions cut", lambda: cut["t"])


def partition(seconds):
    n = int(seconds)
    a, b, k = opened(20), opened(n + 25), opened(n)
    for option in (SOL_SOCKET, SO_KEEPALIVE, 1), (6, TCP_KEEPIDLE, 2), (6, TCP_KEEPINTVL, 1), (6, TCP_KEEPCNT, 3):
        k.setsockopt(*option)
    to = gethostbyname(SERVER)
    print("#" + seconds, flush=True)
    while not os.path.exists("/p/cut" + seconds):
        sleep(0.1)
    rows(
        (f"{n} s partition: idle connection", lambda: (sleep(n + 15), ask("hi", a))[1]),
        (f"{n} s partition: request", ask, "hi", b),
        *[("dead peer: keepalive of 5 s", timed, read, k), ("dead peer: new connection", closed, to, 7000)] * (n > 9),
    )


SERVER = (sys.argv + [""])[2]
globals()[sys.argv[1]](*sys.argv[3:])
