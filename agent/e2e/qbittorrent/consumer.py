"""Uses the qbittorrent-api library. Arguments: URL, password, .torrent file, its info-hash."""

import sys
import time

import qbittorrentapi

url, password, path, info_hash = sys.argv[1:]
client = qbittorrentapi.Client(host=url, username="admin", password=password)
client.auth_log_in()


def wait_for(state):
    while client.torrents_info(torrent_hashes=info_hash)[0].state != state:
        time.sleep(0.1)


assert client.app.version == "v5.1.4"
assert client.torrents_add(torrent_files=path, category="python", tags=["a", "b"], ratio_limit=3) == "Ok."
wait_for("stalledUP")
torrent = client.torrents_info(category="python")[0]
assert (torrent.tags, torrent.ratio_limit, torrent.state_enum.is_complete) == ("a, b", 3, True)
assert [file.progress for file in torrent.files] == [1]
assert torrent.properties.save_path == client.app.preferences.save_path
assert torrent.export().startswith(b"d")
assert info_hash in client.sync.maindata.delta().torrents
torrent.stop()
wait_for("stoppedUP")
torrent.start()
wait_for("stalledUP")
torrent.delete(delete_files=False)
assert info_hash in client.sync.maindata.delta().torrents_removed
assert qbittorrentapi.Client(host=url, api_key=password).torrents_info(category="python") == []
client.auth_log_out()
