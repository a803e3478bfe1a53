// The preferences of qBittorrent 5.1 that have no counterpart in Skep. Typed clients reject a response that
// lacks one, so each is reported as off, 0 or empty.

const SWITCHES = `
  add_stopped_enabled add_to_top_of_queue add_trackers_from_url_enabled alternative_webui_enabled
  announce_to_all_tiers announce_to_all_trackers anonymous_mode autorun_on_torrent_added_enabled
  block_peers_on_privileged_ports bypass_auth_subnet_whitelist_enabled bypass_local_auth
  delete_torrent_content_files dyndns_enabled embedded_tracker_port_forwarding enable_coalesce_read_write
  enable_embedded_tracker enable_multi_connections_from_same_ip enable_piece_extent_affinity
  enable_upload_suggestions file_log_backup_enabled file_log_delete_old file_log_enabled i2p_enabled
  i2p_mixed_mode idn_support_enabled ignore_ssl_errors incomplete_files_ext ip_filter_trackers
  limit_tcp_overhead mail_notification_auth_enabled mail_notification_enabled mail_notification_ssl_enabled
  mark_of_the_web merge_trackers performance_warning proxy_auth_enabled proxy_misc proxy_rss
  reannounce_when_address_changed recheck_completed_torrents resolve_peer_countries
  rss_auto_downloading_enabled rss_download_repack_proper_episodes rss_processing_enabled
  save_path_changed_tmm_enabled ssl_enabled status_bar_external_ip use_subcategories use_unwanted_folder
  web_ui_clickjacking_protection_enabled web_ui_reverse_proxy_enabled web_ui_secure_cookie_enabled
  web_ui_upnp web_ui_use_custom_http_headers_enabled`

const NUMBERS = `
  announce_port async_io_threads auto_delete_mode bdecode_depth_limit bdecode_token_limit
  checking_memory_use connection_speed disk_cache disk_cache_ttl disk_io_read_mode disk_io_type
  disk_io_write_mode disk_queue_size dyndns_service embedded_tracker_port file_log_age file_log_age_type
  file_log_max_size file_pool_size hashing_threads i2p_inbound_length i2p_inbound_quantity
  i2p_outbound_length i2p_outbound_quantity i2p_port max_active_checking_torrents
  max_concurrent_http_announces memory_working_set_limit outgoing_ports_max outgoing_ports_min peer_tos
  peer_turnover peer_turnover_cutoff peer_turnover_interval proxy_port request_queue_size rss_fetch_delay
  rss_max_articles_per_feed rss_refresh_interval save_resume_data_interval save_statistics_interval
  send_buffer_low_watermark send_buffer_watermark send_buffer_watermark_factor
  slow_torrent_dl_rate_threshold slow_torrent_inactive_timer slow_torrent_ul_rate_threshold
  socket_backlog_size socket_receive_buffer_size socket_send_buffer_size ssl_listen_port
  stop_tracker_timeout torrent_file_size_limit upload_choking_algorithm upload_slots_behavior
  upnp_lease_duration utp_tcp_mixed_mode web_ui_ban_duration web_ui_max_auth_fail_count
  web_ui_session_timeout`

const TEXTS = `
  add_trackers add_trackers_url add_trackers_url_list alternative_webui_path announce_ip app_instance_name
  autorun_on_torrent_added_program autorun_program banned_IPs bypass_auth_subnet_whitelist
  current_interface_address dht_bootstrap_nodes dyndns_domain dyndns_password dyndns_username export_dir
  export_dir_fin file_log_path i2p_address ip_filter_path mail_notification_email mail_notification_password
  mail_notification_sender mail_notification_smtp mail_notification_username proxy_ip proxy_password
  proxy_username python_executable_path rss_smart_episode_filters web_ui_custom_http_headers
  web_ui_domain_list web_ui_https_cert_path web_ui_https_key_path web_ui_reverse_proxies_list
  web_ui_username`

export const UNUSED_PREFERENCES: Readonly<Record<string, unknown>> = Object.fromEntries([
  ...entriesOf(SWITCHES, false),
  ...entriesOf(NUMBERS, 0),
  ...entriesOf(TEXTS, ''),
])

function entriesOf(names: string, value: unknown): [string, unknown][] {
  return names.match(/\S+/g)!.map((name) => [name, value])
}
