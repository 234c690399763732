import DefaultTheme from 'vitepress/theme'
import { h } from 'vue'

import '../search.js'
import HomeTerminal from './HomeTerminal.vue'
import MermaidDiagram from './MermaidDiagram.vue'
import './style.css'
import './tables.css'

export default {
  extends: DefaultTheme,
  Layout: () => h(DefaultTheme.Layout, null, { 'home-hero-image': () => h(HomeTerminal) }),

  enhanceApp({ app }) {
    app.component('MermaidDiagram', MermaidDiagram)
  },
}
