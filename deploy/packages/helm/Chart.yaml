apiVersion: v2
name: oarlock
description: A cluster of Oarlock, the coordination service, with TLS
type: application
# `make packages` replaces both versions by that of the programs.
version: 0.0.0
appVersion: 0.0.0
