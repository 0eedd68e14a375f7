---
dependencies: [{role: holdfast.cluster.common}]
