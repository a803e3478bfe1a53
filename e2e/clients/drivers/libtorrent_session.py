# A session of libtorrent's own binding that finds peers in no way but those that a test turns on, and its torrents.
import signal

import libtorrent as lt


def open_session(listen, alerts, **more):
    """`listen`: ADDRESS:PORT; `more`: settings of libtorrent."""
    ways = ("enable_dht", "enable_lsd", "enable_upnp", "enable_natpmp")
    return lt.session(
        {
            "listen_interfaces": listen,
            # Everybody here has one address.
            "allow_multiple_connections_per_ip": True,
            "alert_mask": lt.alert.category_t.status_notification | lt.alert.category_t.error_notification | alerts,
            **dict.fromkeys(ways, False),
            **more,
        }
    )


def add(session, torrent, folder):
    """`torrent`: a file or a magnet link. It begins at once."""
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
    """Yields until SIGTERM comes."""
    ended = []
    signal.signal(signal.SIGTERM, lambda *_: ended.append(True))
    while not ended:
        yield
