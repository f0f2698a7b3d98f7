# A simulation campaign in 16 shards, and a second job that merges their results.
#
#   docker build -f deploy/Dockerfile --target sim -t narad-sim .   # in a checkout; push, and set image:
#   kubectl apply -f deploy/kubernetes/campaign.yaml
#   kubectl wait --for=condition=complete --timeout=6h job/narad-sim
#   kubectl patch job narad-sim-merge -p '{"spec":{"suspend":false}}'
#   kubectl logs -f job/narad-sim-merge
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: narad-sim
spec:
  accessModes: [ReadWriteMany]
  resources:
    requests:
      storage: 1Gi
---
apiVersion: batch/v1
kind: Job
metadata:
  name: narad-sim
spec:
  completionMode: Indexed
  completions: 16
  parallelism: 16
  backoffLimitPerIndex: 2
  template:
    spec:
      restartPolicy: Never
      securityContext:
        fsGroup: 65532
      containers:
        - name: shard
          image: narad-sim
          # Exit status 1 means that seeds failed. They would fail again, so only other statuses are
          # retried; the merge reports the failures.
          command:
            - sh
            - -c
            - >-
              narad-sim --profile cluster --seeds 160000 --workers 2 --out /results
              --shard `expr $JOB_COMPLETION_INDEX + 1`/16 || test $? -eq 1
          resources:
            requests: {cpu: "2", memory: 5Gi}
          volumeMounts:
            - {name: results, mountPath: /results}
      volumes:
        - name: results
          persistentVolumeClaim: {claimName: narad-sim}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: narad-sim-merge
spec:
  suspend: true
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      securityContext:
        fsGroup: 65532
      containers:
        - name: merge
          image: narad-sim
          command: [narad-sim, merge, --junit, /results/report.xml, /results]
          volumeMounts:
            - {name: results, mountPath: /results}
      volumes:
        - name: results
          persistentVolumeClaim: {claimName: narad-sim}
