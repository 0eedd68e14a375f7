---
namespace: holdfast
name: cluster
version: 0.7.0
readme: README.md
description: Deploys, upgrades, reboots and shrinks a Holdfast cluster on Debian hosts
authors: [Holdfast maintainers]
license: [Apache-2.0]
tags: [infrastructure, linux]
