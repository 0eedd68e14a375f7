---
dependencies: [holdfast.cluster.common]
