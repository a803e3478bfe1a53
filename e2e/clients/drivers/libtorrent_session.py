# Creates libtorrent sessions with all peer discovery disabled unless a test enables it, and adds torrents to them.
import signal

import libtorrent as lt


def open_session(listen, alerts, **more):
    """Creates a session. `listen` is ADDRESS:PORT, and `more` overrides libtorrent settings."""
    discovery = ("enable_dht", "enable_lsd", "enable_upnp", "enable_natpmp")
    return lt.session(
        {
            "listen_interfaces": listen,
            # All test peers share one IP address.
            "allow_multiple_connections_per_ip": True,
            "alert_mask": lt.alert.category_t.status_notification | lt.alert.category_t.error_notification | alerts,
            **dict.fromkeys(discovery, False),
            **more,
        }
    )


def add(session, torrent, folder):
    """Adds and starts a torrent, given as a file or a magnet link."""
    if torrent.startswith("magnet:"):
        params = lt.parse_magnet_uri(torrent)
    else:
        params = lt.add_torrent_params()
        params.ti = lt.torrent_info(torrent)
    params.save_path = folder
    params.flags &= ~lt.torrent_flags.auto_managed
    params.flags &= ~lt.torrent_flags.paused
    return session.add_torrent(params)


def until_told_to_end():
    """Yields until the process receives SIGTERM."""
    ended = []
    signal.signal(signal.SIGTERM, lambda *_: ended.append(True))
    while not ended:
        yield
