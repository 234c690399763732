<template>
  <pre class="terminal"><i># Start three nodes</i>
<b>$</b> make build
<b>$</b> bin/holdfast dev

<i># In a second terminal, write a key</i>
<b>$</b> bin/holdfast put greeting hello

<i># Read it from any other node</i>
<b>$</b> curl 127.0.0.1:7074/v1/kv/greeting
<b>hello</b></pre>
</template>

<style scoped>
.terminal {
  margin: 0;
  padding: 24px;
  overflow-x: auto;
  border: 1px solid #2a3135;
  border-radius: 12px;
  background: #111517;
  color: #e6eaeb;
  font: clamp(12px, 3.2vw, 15px) / 1.7 var(--vp-font-family-mono);
  text-align: left;
}

i {
  color: #97a3a8;
  font-style: normal;
}

b {
  color: #58bfca;
  font-weight: normal;
}
</style>
