# claim adds a claim and a ConfigMap.
claim: false
# hook makes a hook of the claim.
hook: false
# A port that is not valid makes Helm fail after it has created the claim.
port: 80
