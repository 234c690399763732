<script>
import mermaidURL from 'mermaid/dist/mermaid.min.js?url'

let renderCount = 0 // Mermaid requires a unique element ID for each rendering.
let loading

// loadMermaid fetches Mermaid's prebuilt bundle once. Bundling its sources would dominate the site's build time.
function loadMermaid() {
  loading ??= new Promise((resolve, reject) => {
    const script = document.createElement('script')
    script.src = mermaidURL
    script.onload = () => resolve(globalThis.mermaid)
    script.onerror = reject
    document.head.append(script)
  })
  return loading
}
</script>

<script setup>
import { useData } from 'vitepress'
import { onMounted, ref, watch } from 'vue'

const props = defineProps({ source: String })
const { isDark } = useData()
const svg = ref('')

async function render() {
  const mermaid = await loadMermaid()
  await document.fonts.ready // Mermaid measures the labels to lay them out.

  const style = getComputedStyle(document.documentElement)
  const variable = name => style.getPropertyValue(name).trim()
  mermaid.initialize({
    startOnLoad: false,
    theme: 'base',
    fontFamily: variable('--vp-font-family-base'),
    sequence: { mirrorActors: false, width: 100, height: 44, actorMargin: 28, diagramMarginX: 8 },
    themeVariables: {
      darkMode: isDark.value,
      primaryColor: variable('--vp-c-brand-soft'),
      primaryBorderColor: variable('--vp-c-brand-1'),
      primaryTextColor: variable('--vp-c-text-1'),
      lineColor: variable('--vp-c-text-2'),
      edgeLabelBackground: variable('--vp-c-bg'),
      clusterBkg: variable('--vp-c-bg-soft'),
      clusterBorder: variable('--vp-c-border'),
      titleColor: variable('--vp-c-text-1'),
      noteBkgColor: variable('--vp-c-bg-soft'),
      noteBorderColor: variable('--vp-c-border'),
      noteTextColor: variable('--vp-c-text-1'),
    },
  })

  renderCount++
  const result = await mermaid.render(`diagram-${renderCount}`, decodeURIComponent(props.source))
  svg.value = result.svg
}

onMounted(render)
watch(isDark, render)
</script>

<template>
  <figure class="diagram" v-html="svg" />
</template>
