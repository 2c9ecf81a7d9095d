apiVersion: v2
name: holdfast
description: Sells limited stock to many buyers at once, and never oversells
type: application
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.30.0-0"
