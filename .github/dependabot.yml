# Dependabot cannot update generated files. If an update changes one, CI fails until you run the command that is
# named below on the update's branch.
version: 2
updates:
  # `npm run generate -- proto`, and `npm --prefix pwa run build`
  - package-ecosystem: npm
    directories: [/, /pwa, /docs]
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
    versioning-strategy: increase
    groups:
      # See docs/development/node-upgrade.md.
      runtime:
        patterns: [koffi, node-*-arm64, node-*-x64]
      npm:
        update-types: [minor, patch]
        exclude-patterns: [koffi, node-*-arm64, node-*-x64]
    ignore:
      # The types describe the oldest supported Node.js.
      - dependency-name: '@types/node'
        update-types: ['version-update:semver-major', 'version-update:semver-minor']

  # lib/raft/core/build.sh
  - package-ecosystem: gomod
    directory: /lib/raft/core
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
    groups:
      go:
        patterns: ['*']

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
    groups:
      actions:
        patterns: ['*']
