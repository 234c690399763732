apiVersion: v1
kind: Service # the names by which the processes find each other
metadata: {name: holdfast-peers}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # a process is ready only after others have reached it
  selector: {app: holdfast}
---
apiVersion: v1
kind: Service # for clients
metadata: {name: holdfast}
spec:
  selector: {app: holdfast, part: node}
  ports:
    - {name: http, port: 7070}
    - {name: redis, port: 6379}
    - {name: redis-cluster, port: 16379}
