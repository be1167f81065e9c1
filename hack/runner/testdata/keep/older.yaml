# The manifest in the configuration. $CHART is the folder ../ledger, packed.
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: ledger}
spec: {chartContent: $CHART, values: {claim: false}}
