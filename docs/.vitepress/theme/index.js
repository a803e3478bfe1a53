// The default VitePress theme, with styles for wide tables.

import './style.css'

export { default } from 'vitepress/theme'
