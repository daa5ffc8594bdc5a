name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/full.yml

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    steps:
      - uses: actions/checkout@v5
      - run: .ci/release tools
      - run: .ci/release build "$GITHUB_REF_NAME" "$GITHUB_REPOSITORY"
      - uses: actions/upload-artifact@v4
        with:
          name: distrib
          path: target/distrib

  # A job of its own, so that no build script of a dependency runs with these permissions.
  publish:
    needs: [checks, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v4
        with:
          name: distrib
          path: target/distrib
      - run: .ci/release publish "$GITHUB_REF_NAME" "$GITHUB_REPOSITORY"
        env:
          GH_TOKEN: ${{ github.token }}
