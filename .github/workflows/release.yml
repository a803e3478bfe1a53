# Publishes the tested artifacts of a tag such as v1.2.3 under the name of this repository. See
# docs/development/releasing.md.
name: Release

on:
  push:
    tags: ['v[0-9]+.[0-9]+.[0-9]+']

permissions:
  contents: read

jobs:
  artifacts:
    uses: ./.github/workflows/artifacts.yml

  publish:
    needs: artifacts
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    defaults:
      run:
        shell: bash
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v6
        with:
          name: dist
          path: dist
      - name: Check that the tag, the artifacts and the changelog agree
        run: |
          version=${GITHUB_REF_NAME#v}
          test -f "dist/skep-$version.tgz" || { echo "package.json does not have version $version"; exit 1; }
          (cd dist && sha256sum --check SHA256SUMS)
          awk -v version="$version" '/^## / { found = $2 == version; next } found' CHANGELOG.md >notes.md
          test -s notes.md || { echo "CHANGELOG.md has no section for $version"; exit 1; }
      - name: Push the image and the charts
        run: |
          version=${GITHUB_REF_NAME#v}
          repository=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker load --input "dist/skep-$version-image-linux-x64.tar.gz"
          docker tag "localhost/skep:$version" "$repository:$version"
          docker push "$repository:$version"
          for chart in dist/chart-*.tgz; do helm push "$chart" "oci://$repository/charts"; done
      - name: Create the release
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --title "Skep ${GITHUB_REF_NAME#v}" --notes-file notes.md dist/*
