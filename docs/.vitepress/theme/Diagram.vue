<script setup>
import { useData } from "vitepress";
import { onMounted, ref, useId, watch } from "vue";

const { source } = defineProps({ source: { type: String, required: true } });
const { isDark } = useData();
const id = `diagram-${useId()}`;
const svg = ref("");

async function draw() {
  const { default: mermaid } = await import("mermaid");
  mermaid.initialize({
    startOnLoad: false,
    theme: isDark.value ? "dark" : "neutral",
    themeVariables: isDark.value ? { clusterBkg: "#202127", edgeLabelBackground: "#1b1b1f" } : {},
  });
  ({ svg: svg.value } = await mermaid.render(id, decodeURIComponent(source)));
}

onMounted(draw);
watch(isDark, draw);
</script>

<template>
  <div class="diagram" v-html="svg"></div>
</template>

<style scoped>
.diagram :deep(svg) {
  margin: 24px auto;
}

/* Mermaid measures its labels without the page's line height. */
.diagram :deep(p) {
  line-height: inherit;
}
</style>
