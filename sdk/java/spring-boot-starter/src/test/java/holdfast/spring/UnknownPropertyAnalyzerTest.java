package holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatException;

import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;

@ExtendWith(OutputCaptureExtension.class)
class UnknownPropertyAnalyzerTest {
  @Test
  void misspelledKeyStaysOutOfTheLog(CapturedOutput log) {
    var application = new SpringApplication(HoldfastAutoConfiguration.class);
    application.setWebApplicationType(WebApplicationType.NONE);

    assertThatException().isThrownBy(() -> application.run("--holdfast.api-kye=hf_secret"));

    assertThat(log).contains("FAILED TO START", "holdfast.api-kye").doesNotContain("hf_secret");
  }
}
