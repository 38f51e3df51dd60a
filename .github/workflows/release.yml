name: release

# The tags of the nested modules, such as examples/v0.2.0, do not match this pattern.
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write # to create the release
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
          fetch-depth: 0 # The tests use earlier commits.
      - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
        with:
          go-version-file: go.mod
          cache: false # Published programs must not depend on what another workflow has cached.
      - run: scripts/dist.sh "$GITHUB_REF_NAME"
      - run: scripts/test.sh quick system release-check
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file bin/release-notes.md bin/dist/*
        env:
          GH_TOKEN: ${{ github.token }}
