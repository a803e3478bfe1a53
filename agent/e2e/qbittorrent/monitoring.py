"""Makes Home Assistant's calls with its library. Arguments: URL, password."""

import sys

import qbittorrentapi

url, password = sys.argv[1:3]
client = qbittorrentapi.Client(url, username="admin", password=password)
client.auth_log_in()

for is_enabled in (True, True, False):
    client.transfer_toggle_speed_limits_mode(is_enabled)
    assert (client.transfer_speed_limits_mode() == "1") == is_enabled
client.transfer_toggle_speed_limits_mode()
data = client.sync_maindata()
state = data["server_state"]
assert state["use_alt_speed_limits"]
assert state["connection_status"] in ("connected", "firewalled", "disconnected")
for sensor in "dl_info_speed up_info_speed dl_rate_limit up_rate_limit alltime_dl alltime_ul global_ratio".split():
    assert float(state[sensor]) >= 0, sensor
assert len(client.torrents_info(status_filter="all")) == len(data["torrents"])
for status in ("active", "inactive", "paused", "downloading", "seeding", "errored"):
    for torrent in client.torrents_info(status_filter=status):
        assert {"name", "hash", "added_on", "progress", "state", "eta", "ratio"} <= torrent.keys()
client.transfer_toggle_speed_limits_mode(False)
