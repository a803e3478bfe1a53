// Makes autobrr's calls with go-qbittorrent. Arguments: URL, password, .torrent file, its info-hash.
package main

import (
	"context"
	"log"
	"os"
	"time"

	qbt "github.com/autobrr/go-qbittorrent"
)

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	path, hash := os.Args[3], os.Args[4]
	hashes, ctx := []string{hash}, context.Background()
	client := qbt.NewClient(qbt.Config{Host: os.Args[1], Username: "admin", Password: os.Args[2]})
	check(client.Login())
	must(client.GetWebAPIVersion())
	must(client.GetTorrentsActiveDownloads())
	must(client.GetTransferInfo())
	options := qbt.TorrentAddOptions{Category: "go", Tags: "autobrr", LimitUploadSpeed: 100, LimitRatio: 2}
	must(client.AddTorrentFromFile(path, options.Prepare()))
	check(client.ReannounceTorrentWithRetry(ctx, hash, &qbt.ReannounceOptions{Interval: 1, MaxAttempts: 60}))
	if !must(client.GetAppPreferences()).QueueingEnabled {
		check(client.SetPreferencesQueueingEnabled(true))
	}
	check(client.SetMaxPriority(hashes))
	check(client.SetMinPriority(hashes))
	check(client.ReAnnounceTorrents(hashes))
	for must(client.GetTorrentTrackers(hash))[3].Status != qbt.TrackerStatusOK {
		time.Sleep(100 * time.Millisecond)
	}
	must(client.GetTorrentProperties(hash))
	must(client.GetFilesInformation(hash))
	torrent := must(client.SyncMainDataCtx(ctx, 0)).Torrents[hash]
	if torrent.Category != "go" || torrent.UpLimit != 102400 || torrent.RatioLimit != 2 {
		log.Panicf("unexpected torrent: %+v", torrent)
	}
	check(client.DeleteTorrents(hashes, false))
	check(client.SetPreferencesQueueingEnabled(false))
}
