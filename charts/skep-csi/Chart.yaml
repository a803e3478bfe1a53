apiVersion: v2
name: skep-csi
description: The CSI node plugin that mounts Skep's Torrent resources into pods
type: application
version: 0.11.0
appVersion: 0.11.0
kubeVersion: ">=1.30.0-0"
